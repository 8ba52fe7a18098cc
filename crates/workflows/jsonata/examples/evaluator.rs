//! The evaluation worker alone, which builds much faster than the program: `conformance/jsonata` takes it as `--binary`.

fn main() -> std::io::Result<()> {
    quorate_jsonata::serve()
}

use alloc::vec;

use super::*;

fn read(config: &Value, file: &[u8]) -> Result<String, String> {
    let parser = Parser::new(config)?;
    let whole = parser.clone().all(file, usize::MAX, usize::MAX);
    assert_eq!(whole, in_chunks(parser, file, 1 + file.len() / 100));
    whole.map(|items| items.join(" "))
}

fn csv(file: &[u8]) -> Result<String, String> {
    read(&json!({"InputType": "CSV"}), file)
}

/// Xorshift.
fn below(seed: &mut u64, bound: usize) -> usize {
    *seed ^= *seed << 13;
    *seed ^= *seed >> 7;
    *seed ^= *seed << 17;
    (*seed % bound as u64) as usize
}

#[test]
fn a_table_gives_the_same_items_however_it_was_saved() {
    let files: [&[u8]; 9] = [
        "a,b\n1,é€\n2,\n".as_bytes(),
        "\u{feff}a,b\r\n1,é€\r\n2,\r\n\r\n,\r\n \r\n\u{1a}".as_bytes(),
        b"a,b\r1,\xe9\x80\r2",
        "sep=;\na;b\n1;é€\n2;\n".as_bytes(),
        "\"sep=|\"\r\na|b\n1|é€\n2|\n".as_bytes(),
        "a\tb\n1\té€\n2\t\n".as_bytes(),
        "\"a\",\"b\"\n\"1\", \"é€\" \n\"2\",\"\"".as_bytes(),
        "a,b\n1,é€\n\u{feff}a,b\n2,\n".as_bytes(),
        "\n,\na,b\n1,é€,,\n2,,\n".as_bytes(),
    ];
    for file in files {
        assert_eq!(csv(file).as_deref(), Ok(r#"{"a":"1","b":"é€"} {"a":"2","b":""}"#), "{}", file.escape_ascii());
    }
}

#[test]
fn quotes_and_backslashes_lose_nothing() {
    for (row, first) in [
        ("\"x\r\n\"\"y\"\",\",z", "x\r\n\"y\","),
        (r"C:\\Program Files\\x,z", r"C:\Program Files\x"),
        (r"C:\temp\,z", r"C:\temp\"),
        (r#""C:\temp\",z"#, r"C:\temp\"),
        (r"x\,y,z", "x,y"),
        (r#""say \"x\", y",z"#, r#"say "x", y"#),
        (r#"5" disk,z"#, r#"5" disk"#),
        (r#""Big" Al,z"#, r#""Big" Al"#),
        (r#"{""key"":""""},z"#, r#"{"key":""}"#),
        (r#"{"key":""},z"#, r#"{"key":""}"#),
        (r#""""x""",z"#, r#""x""#),
        (r#""",z"#, ""),
    ] {
        assert_eq!(csv(format!("a,b\n{row}\n").as_bytes()), Ok(json::text(&json!({"a": first, "b": "z"}))), "{row}");
    }
    assert_eq!(csv(b"a,a,b\n1,2,3").as_deref(), Ok(r#"{"a (column 1)":"1","a":"2","b":"3"}"#));
}

#[test]
fn a_reading_that_the_author_may_not_have_meant_gives_a_warning() {
    for (delimiter, mut file, words) in [
        (Some("COMMA"), &b"a;b\n1;2\n"[..], Some("check CSVDelimiter")),
        (Some("COMMA"), b"a,b\n\\\\host,2", Some("backslash")),
        (None, b"Orders\nid;name\n", Some("is a title")),
        (None, b"Orders,\nid,name\n", Some("is a title")),
        (None, b"Orders\nid,name\n", Some("any title")),
        (None, b"id;Preis,netto\n1;2,5", Some("set CSVDelimiter")),
        (None, b"id, name\n1, a", Some("remove the spaces")),
        (Some("SEMICOLON"), b"id;Preis, netto\n1;2,5", None),
        (None, b"id,\"a;b\"\n1,x;y", None),
        (None, b"name\n\"Lee, Al\"", None),
    ] {
        let config = json!({"InputType": "CSV", "CSVDelimiter": delimiter});
        let mut parser = Parser::new(&config).expect("the configuration is valid");
        while let Ok(Parsed::Item(_, bytes) | Parsed::Skipped(bytes)) = parser.parse(file, true) {
            file = &file[bytes..];
        }
        let warnings: Vec<_> = parser.warnings().collect();
        match words {
            Some(words) => assert!(matches!(warnings[..], [(text, _, 1)] if text.contains(words)), "{warnings:?}"),
            None => assert_eq!(warnings, []),
        }
    }
}

#[test]
fn an_error_names_its_line() {
    let long = [b"a\n\"", &vec![b'x'; ITEM_BYTES_MAX][..], b"\"\n"].concat();
    for (kind, file, start) in [
        ("CSV", &b"a,b\r\n\"x\ny\",1\r\n\"open,2\r\n3,4\r\n"[..], "line 4: a quote"),
        ("CSV", b"a,b\n\"open,2\n\"next\",4\n", "line 2: a quote"),
        ("CSV", b"a\r\xc3\xa9\r\xe9\r", "line 3: this row is not in UTF-8"),
        ("CSV", b"PK\x03\x04\0\0", "line 1: this is not text"),
        ("CSV", &long, "line 2: the item has more"),
        ("JSONL", b"1\n\n{]\n", "line 3: the value"),
        ("JSON", b"[1,\n2", "line 2: the file ends"),
        ("JSON", b"[1]\n[2]", "line 2: more follows"),
        ("JSON", b"[1,]", "line 1: JSON cannot have `]`"),
        ("JSON", b"{\"a\":[1]}", NOT_ITERABLE),
    ] {
        let outcome = read(&json!({"InputType": kind}), file);
        assert!(outcome.as_ref().is_err_and(|why| why.starts_with(start)), "{start}: {outcome:?}");
    }
}

#[test]
fn any_text_gives_the_same_items_in_any_chunks_and_json_agrees_with_the_library() {
    let table = [",", "\"", "\"\"", "\\", "\n", "\r", " ", ";", "a", "é", "\u{feff}", "sep="];
    let document = ["[", "]", "{\"a\":[", "]}", ",", "[1,2]", "{\"b\":\"]\\\"\"}", "1", " ", "[[3]]", "\n"];
    let (mut seed, mut arrays) = (7, 0);
    for _ in 0..20_000 {
        let (format, chunk) = (below(&mut seed, 5) as u8, below(&mut seed, 4) as u8);
        let (pieces, count) = if format < 2 { (&table[..], 24) } else { (&document[..], 7) };
        let file: String = (0..below(&mut seed, count)).map(|_| pieces[below(&mut seed, pieces.len())]).collect();
        fuzz(&[&[format, chunk], file.as_bytes()].concat());
        let pointer = ["", "/a", "/a/0", "/0"][below(&mut seed, 4)];
        let whole = json::parse(&file).unwrap_or_default();
        let expected = whole.pointer(pointer).and_then(Value::as_array);
        let expected = expected.map(|items| items.iter().map(json::text).collect::<Vec<_>>().join(" "));
        arrays += usize::from(expected.is_some());
        assert_eq!(read(&json!({"ItemsPointer": pointer}), file.as_bytes()).ok(), expected, "{pointer} in {file}");
    }
    assert!(arrays > 100, "{arrays}");
}

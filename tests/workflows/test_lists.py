"""Lists and counts of executions. The tests of `herd` count the keys that they read, and `bench/workflows/lists.py` measures their times."""

from .lists import length_of, start, start_rare


def test_a_list_by_status_time_or_name_finds_the_rare_executions_among_many(cluster):
    lengths = start_rare(cluster)
    start(cluster, range(3))
    assert {path: length_of(cluster, path) for path in lengths} == lengths

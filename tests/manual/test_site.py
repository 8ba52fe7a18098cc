"""The manual as a site."""

import os
import re
from pathlib import Path

import pytest
from rig import ROOT, RefusedError, run
from rig.programs import from_conda


@pytest.mark.needs("micromamba")
def test_the_site_has_every_page_and_search_and_its_links_lead_somewhere(folder):
    environment = {"PATH": f"{Path(from_conda('mdbook', 'mdbook')).parent}:{os.environ['PATH']}"}
    site = folder / "site"
    run(ROOT / "packaging/build_site.py", "--out", site, environment=environment)

    pages = [site / page.relative_to(ROOT).with_suffix(".html") for page in ROOT.glob("docs/*/*.md")]
    assert [page for page in pages if not page.exists()] == []
    [index] = site.glob("searchindex*.js")
    assert "docs/store/locks.html" in index.read_text()
    for page in [site / "index.html", *pages]:
        targets = re.findall(r'(?:href|src)="(?!https?:|#)([^"#]+)', page.read_text())
        assert [target for target in targets if not (page.parent / target).exists()] == [], page

    (folder / "mine").write_text("kept")
    with pytest.raises(RefusedError, match="has other files"):
        run(ROOT / "packaging/build_site.py", "--out", folder, environment=environment)

"""Plots the latency of puts around a kill as an SVG, one panel below the other."""

from __future__ import annotations

import math
from collections.abc import Iterator

WIDTH, PANEL, LEFT, RIGHT, TOP = 880, 130, 76, 20, 28
FROM_S, TO_S, BIN_S = -1.0, 2.5, 0.01
LEAST_MS, MOST_MS = 0.3, 10_000


def text(x: float, y: float, words: str, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{words}</text>'


def line(x1: float, y1: float, x2: float, y2: float, colour: str) -> str:
    return f'<line x1="{x1:.1f}" y1="{y1:.1f}" x2="{x2:.1f}" y2="{y2:.1f}" stroke="{colour}"/>'


def across(second: float) -> float:
    return LEFT + (WIDTH - LEFT - RIGHT) * (second - FROM_S) / (TO_S - FROM_S)


def down(ms: float, panel: int) -> float:
    share = math.log(min(max(ms, LEAST_MS), MOST_MS) / LEAST_MS) / math.log(MOST_MS / LEAST_MS)
    return TOP + panel * (PANEL + 24) + PANEL * (1 - share)


def panel(at: int, title: str, puts: list[tuple[float, float | None]]) -> Iterator[str]:
    """Draws the longest put of each 10 ms. `puts` are pairs of a time in seconds and a latency in ms; a failed put has None and is red."""
    yield text(LEFT, down(MOST_MS, at) - 6, title)
    for ms in (1, 10, 100, 1000, 10_000):
        yield line(LEFT, down(ms, at), across(TO_S), down(ms, at), "#dddddd")
        yield text(LEFT - 6, down(ms, at) + 4, f"{ms:,} ms", "end")
    yield line(across(0), down(MOST_MS, at) - 4, across(0), down(LEAST_MS, at), "black")
    longest = {}
    for second, ms in puts:
        if FROM_S <= second < TO_S:
            place = math.floor(second / BIN_S)
            longest[place] = max(longest.get(place, 0), math.inf if ms is None else ms)
    for colour, is_drawn in (("#336699", math.isfinite), ("#cc0000", math.isinf)):
        bars = (f"M{across((place + 0.5) * BIN_S):.1f} {down(LEAST_MS, at):.0f}V{down(ms, at):.1f}"
                for place, ms in sorted(longest.items()) if is_drawn(ms))
        yield f'<path d="{"".join(bars)}" stroke="{colour}" stroke-width="2"/>'


def plot(panels: list[tuple[str, list[tuple[float, float | None]]]]) -> str:
    """An SVG of panels, each a title and its puts."""
    height = TOP + len(panels) * (PANEL + 24) + 12
    lines = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" font-family="sans-serif" font-size="12">',
             '<rect width="100%" height="100%" fill="white"/>']
    for at, (title, puts) in enumerate(panels):
        lines += panel(at, title, puts)
    for half in range(round(FROM_S * 2), round(TO_S * 2) + 1):
        lines.append(text(across(half / 2), height - 10, f"{half / 2:g} s", "middle"))
    return "\n".join([*lines, "</svg>"]) + "\n"

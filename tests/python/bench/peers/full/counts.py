"""The results of the full-cache rows: their verdict, figures, table and file."""

import dataclasses
import json
from collections.abc import Iterator, Mapping
from pathlib import Path

from bench.harness import Figure
from bench.peers.results import OURS

# Results within this share of the bytes read are level. Random and background eviction vary between runs.
TOLERANCE = 0.02
LEGEND = f"""\
Cells are store bytes per byte read. In brackets are the store's requests, and the cache's peak disk use as a share of
its quota. **Bold** marks a peer that is more than {TOLERANCE * 100:g} points ahead of {OURS}.
"""


@dataclasses.dataclass(frozen=True)
class Count:
    """One system with one policy in one row, or the reason why it did not run."""

    system: str
    policy: str
    store_bytes: int = 0
    store_requests: int = 0
    peak_disk_bytes: int = 0
    not_run: str = ""

    @property
    def label(self) -> str:
        return f"{self.system}, {self.policy}"


@dataclasses.dataclass(frozen=True)
class Outcome:
    """One row."""

    title: str
    quota_bytes: int
    read_bytes: int
    optimum_bytes: int
    counts: list[Count]

    @property
    def optimum(self) -> float:
        return self.optimum_bytes / self.read_bytes

    def share(self, count: Count) -> float:
        """Returns the store bytes per byte read."""
        return count.store_bytes / self.read_bytes

    def leads(self) -> dict[str, float]:
        """Returns the share of each peer that ran minus ours, by its label. It is empty without GooseFS."""
        ours = next((count for count in self.counts if count.system == OURS), None)
        peers = [count for count in self.counts if count is not ours and not count.not_run]
        return {peer.label: (peer.store_bytes - ours.store_bytes) / self.read_bytes for peer in peers} if ours else {}

    def peers_ahead(self) -> list[str]:
        return [label for label, lead in self.leads().items() if lead < -TOLERANCE]

    def describe(self, count: Count) -> str:
        if count.not_run:
            return f"not run: {count.not_run}"
        notes = [f"{count.store_requests:,} requests", f"disk {count.peak_disk_bytes / self.quota_bytes:.0%}"]
        if count.store_bytes < self.optimum_bytes:
            notes.append("below the optimum, so it held more than its quota")
        return f"{self.share(count):.1%} ({', '.join(notes)})"


def figures(outcome: Outcome) -> Iterator[Figure]:
    yield Figure(f"{outcome.title}, optimum", f"{outcome.optimum:.1%} of the bytes read come from the store")
    for count in outcome.counts:
        yield Figure(f"{outcome.title}, {count.label}", outcome.describe(count))
    if leads := outcome.leads():
        best = min(leads, key=leads.__getitem__)
        measured = f"{abs(leads[best]) * 100:.1f} points {'behind' if leads[best] < 0 else 'ahead of'} {best}"
        target = f"≤ {TOLERANCE * 100:g} points behind"
        yield Figure(f"{outcome.title}, best peer", measured, target, not outcome.peers_ahead())


def totals(outcomes: Mapping[str, Outcome]) -> Iterator[Figure]:
    if compared := [name for name, outcome in outcomes.items() if outcome.leads()]:
        lost = [name for name in compared if outcomes[name].peers_ahead()]
        yield Figure(f"Full-cache rows behind a peer, of {len(compared)}", ", ".join(lost) or "none", "none", not lost)


def table(outcomes: Mapping[str, Outcome]) -> str:
    labels = list(dict.fromkeys(count.label for outcome in outcomes.values() for count in outcome.counts))
    lines = [["Work", "Optimum", *labels], ["---", *["--:"] * (len(labels) + 1)]]
    for outcome in outcomes.values():
        cells = {count.label: outcome.describe(count).replace("|", r"\|") for count in outcome.counts}
        for label in outcome.peers_ahead():
            cells[label] = f"**{cells[label]}**"
        lines.append([outcome.title, f"{outcome.optimum:.1%}", *(cells.get(label, "") for label in labels)])
    return "".join(f"| {' | '.join(line)} |\n" for line in lines) + f"\n{LEGEND}"


def save(path: Path, outcomes: Mapping[str, Outcome]) -> None:
    path.write_text(json.dumps({name: dataclasses.asdict(outcome) for name, outcome in outcomes.items()}) + "\n")


def load(path: Path) -> dict[str, Outcome]:
    outcomes = {}
    for name, fields in json.loads(path.read_text()).items():
        counts = [Count(**count) for count in fields.pop("counts")]
        outcomes[name] = Outcome(**fields, counts=counts)
    return outcomes

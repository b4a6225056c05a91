"""Generates cases, each with what the manual says that a reader must make of it."""

from __future__ import annotations

import itertools
import random
from dataclasses import dataclass

MANDATE = {
    "requires": {"fields": ["policy"]},
    "bounds": [{"field": "confidence", "min": 0.7, "review_within_hours": 48}],
    "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna"]}],
}

REQUIRERS = ("nobody", "application", "mandate")
"""Who requires a review."""

HISTORIES = (
    (),
    ("confirm",),
    ("override",),
    ("stop",),
    ("override", "confirm"),
    ("override", "override"),
    ("stated",),
    ("retracted",),
)
"""The actions of reviewers; or an override that only the decision states; or a retraction."""


@dataclass
class Case:
    """A case's records, and the expected answers."""

    id: str
    decision: dict[str, object]
    reviews: list[dict[str, object]]
    result: str | None
    ending: str
    overrides: int = 0
    review_state: str = "unreviewed"
    verdict: str | None = None
    """`None` for a retracted case."""


def generate(seed: int) -> list[Case]:
    """Returns a case for each requirer and history, with random results, models and order."""
    rng = random.Random(seed)
    shapes = list(itertools.product(REQUIRERS, HISTORIES))
    rng.shuffle(shapes)
    return [_case(f"case-{at:02}", *shape, rng) for at, shape in enumerate(shapes)]


def _case(name: str, requirer: str, history: tuple[str, ...], rng: random.Random) -> Case:
    prediction, *alternatives = rng.sample(["approved", "declined", "referred"], 3)
    is_approved = requirer == "mandate" or rng.random() < 0.7
    decision: dict[str, object] = {
        "model": "scorer",
        "model_version": "1" if is_approved else "2",
        "policy": "p1",
        "prediction": prediction,
        "confidence": 0.5 if requirer == "mandate" else 0.9,
        "review_required": requirer == "application",
    }
    case = Case(name, decision, [], result=prediction, ending=prediction)
    if history == ("retracted",):
        case.result = None
        case.ending += ", then retracted"
        return case

    for action in history:
        _add_review(case, action, alternatives.pop())

    # An application's statement answers its own request, but no mandate, and never gives a yes.
    lacks_record = requirer != "nobody" and not case.reviews
    if lacks_record and (requirer == "mandate" or not history):
        case.review_state = "awaiting"
    elif history:
        case.review_state = "overridden" if case.overrides else "reviewed"

    if not is_approved:
        case.verdict = "no"
    elif case.review_state == "awaiting":
        case.verdict = "not_evidenced"
    else:
        case.verdict = "as_stated" if lacks_record else "yes"
    return case


def _add_review(case: Case, action: str, alternative: str) -> None:
    review: dict[str, object] = {"kind": "review", "action": action, "reviewer": "anna"}
    if action == "confirm":
        case.ending += ", then confirmed"
    elif action == "stop":
        case.overrides += 1
        case.result = None
        case.ending += ", then stopped"
    else:
        case.overrides += 1
        case.result = review["prediction"] = alternative
        case.ending += f", then overridden to {alternative}"

    if action == "stated":
        case.decision.update(reviewed=True, override=True, human_decision=alternative)
        case.ending += " (as the decision states)"
    else:
        case.reviews.append(review)

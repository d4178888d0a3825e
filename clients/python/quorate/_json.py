"""JSON that rounds no number."""

from __future__ import annotations

import json
import secrets
from decimal import Decimal
from typing import Any


def loads(text: str | bytes) -> Any:
    """Like `json.loads`, but a number with a fraction or an exponent becomes a `Decimal`."""
    return json.loads(text, parse_float=Decimal)


def dumps(value: Any) -> str:
    """Like `json.dumps`, but it writes a `Decimal` as a number with all its digits. It refuses NaN and infinity."""
    # The module `json` cannot write digits as they are. So each number is first a string between two random markers.
    marker = secrets.token_hex(16)

    def marked(number: object) -> str:
        if not isinstance(number, Decimal):
            raise TypeError(f"JSON has no form for a value of type {type(number).__name__}")
        if not number.is_finite():
            raise ValueError(f"JSON has no form for the number {number}")
        return f"<{marker}{number}{marker}>"

    return json.dumps(value, default=marked, allow_nan=False).replace(f'"<{marker}', "").replace(f'{marker}>"', "")

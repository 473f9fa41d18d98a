"""Reads a resource quantity exactly as Kubernetes does (`ParseQuantity` in k8s.io/apimachinery); no I/O.

The API server rewrites a quantity in its canonical form, which people rarely write: 1.2Gi becomes 1288490188800m.
"""

import re
from decimal import MAX_PREC, ROUND_UP, Decimal, localcontext

_DECIMAL = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
_BINARY = {"Ki": 10, "Mi": 20, "Gi": 30, "Ti": 40, "Pi": 50, "Ei": 60}
_SUFFIX = r"[eE][+-]?[0-9]+|[KMGTPE]i|[numkMGTPE]"
QUANTITY = rf"[+-]?[0-9]+(?:\.[0-9]+)?(?:{_SUFFIX})?"
"""The pattern of a quantity in a message of the API server."""
_PARTS = re.compile(rf"([+-]?)([0-9]*)\.?([0-9]*)({_SUFFIX})?")
_SMALLEST = Decimal("1e-9")
_LARGEST_BINARY = Decimal(2**63 - 1)


def quantity(written: object) -> Decimal:
    """Return a quantity such as 10Gi, 250m or 12e6 as a number; raise `ValueError` for any other text."""
    match = _PARTS.fullmatch(str(written).strip())
    if match is None or not (match[2] or match[3]):
        raise ValueError(f"{written!r} is not a Kubernetes quantity")
    sign, whole, fraction, suffix = match.groups("")
    with localcontext(prec=MAX_PREC):
        amount = Decimal(f"0{whole}.{fraction}")
        if suffix in _BINARY:
            amount = min(amount * 2 ** _BINARY[suffix], _LARGEST_BINARY)
        else:
            amount = amount.scaleb(_DECIMAL[suffix] if suffix in _DECIMAL else int(suffix[1:]))
        if amount % _SMALLEST:
            amount = amount.quantize(_SMALLEST, ROUND_UP)
        return -amount if sign == "-" else amount

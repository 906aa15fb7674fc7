"""Print values of the JSON document on standard input: `pick KEY…`.

A key may be a path such as `table.number`. A list gives one line for each of its items.
"""

import json
import sys
from functools import reduce
from operator import getitem


def main() -> None:
    document = json.load(sys.stdin)
    for row in document if isinstance(document, list) else [document]:
        values = [reduce(getitem, key.split("."), row) for key in sys.argv[1:]]
        print(*map(json.dumps, values))


if __name__ == "__main__":
    main()

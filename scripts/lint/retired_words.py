"""Rejects retired words in paths, identifiers and comments: `python3 scripts/lint/retired_words.py [PATH ...]`.

`scripts/format --check` runs it on the whole repository. String literals, and quoted text in comments, are not checked, because
released routes, flags and file names keep their spelling.
"""

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

#: Each group of retired words, and the terms to use instead.
REPLACEMENTS = {
    "acquaintance acquaintances": "known peer",
    "anew": "again",
    "answer answers answered answering unanswered": "response, reply, external completion",
    "aside seldom": "boxed, rare",
    "ask asks asked asking asker askers question questions": "request, call, query, caller",
    "attendance workforce": "worker presence, worker list",
    "bequeath bequest bequests heir heirs": "orphaned replica, successor",
    "colleague colleagues": "component",
    "complain complaint complaints concern concerns": "health warning, error message",
    "crew hunt": "runner pool, mutation run",
    "desk desks switchboard": "dispatcher, poller",
    "detour detours": "relay",
    "door doors doorkeeper": "authentication",
    "errand errands": "request, scripted task",
    "figure figures pulse": "statistics",
    "folder folders": "directory",
    "herald speaker speakers": "reporter, sender",
    "hindrance hindrances": "blocker",
    "inquest inquests testimony testimonies": "crash investigation, crash report",
    "intrusion intrusions stranger strangers": "unauthenticated peer, foreign node",
    "judge judged locksmith": "checker, fault injector",
    "keeper keepers": "driver, writer, supervisor",
    "mend mends mended mending": "retry, repair",
    "news": "update, notification",
    "novelty novelties vocabulary": "extended field, feature level",
    "objection objections refusal refusals": "remote error, rejection",
    "patience patient": "timeout, grace period",
    "repertoire": "capabilities",
    "room rooms": "capacity, space",
    "rota": "fair scheduler",
    "say says tell tells telling told tellable untold": "send, report, notify, print, visible",
    "sheet sheets": "segment",
    "sieve": "filter",
    "solitary": "isolated",
    "somebody": "the noun that is meant",
    "standing standings": "readiness, progress, state",
    "stir stirred": "mark dirty",
    "story": "diagnosis, history",
    "takeover takeovers": "failover",
    "trouble troubles": "alert",
    "upkeep": "maintenance",
    "verb verbs": "command",
    "wish wishes": "change",
}
RETIRED = {word: advice for words, advice in REPLACEMENTS.items() for word in words.split()}

#: Released identifiers, which cannot be renamed, by the path under which they are allowed.
RELEASED_IDENTIFIERS = {
    "": {"answered_by"},
    "Sources/Apus/Client/Client+ExternalCompletion.swift": {"question"},
    "Sources/Clients/python/apus/testing/node.py": {"folder"},
}
#: Generated files, and programs and recordings of earlier releases.
EXEMPT_PATHS = re.compile(r"/Released/|python/apus\.py$|/released\.py$|/retired_words\.py$")

DOUBLE_QUOTED = r'"(?:\\\((?:[^()\n]|\((?:[^()\n]|\([^()\n]*\))*\))*\)|\\.|[^"\\\n])*"'
SINGLE_QUOTED = r"'(?:\\.|[^'\\\n])*'"
#: Matches the comments and string literals of each language, so that a quote in a comment does not start a string.
SYNTAX = {
    ".swift": re.compile(rf'(?P<comment>//[^\n]*)|(?P<raw>#+)".*?"(?P=raw)|""".*?"""|{DOUBLE_QUOTED}', re.DOTALL),
    ".js": re.compile(rf"(?P<comment>//[^\n]*|/\*.*?\*/)|`(?:\\.|[^`\\])*`|{DOUBLE_QUOTED}|{SINGLE_QUOTED}", re.DOTALL),
    ".py": re.compile(rf"(?P<comment>#[^\n]*)|\"\"\".*?\"\"\"|'''.*?'''|{DOUBLE_QUOTED}|{SINGLE_QUOTED}", re.DOTALL),
    ".sh": re.compile(rf"(?P<comment>(?<!\S)#[^\n]*)|{DOUBLE_QUOTED}|{SINGLE_QUOTED}", re.DOTALL),
}
SYNTAX[".c"] = SYNTAX[".h"] = SYNTAX[".css"] = SYNTAX[".js"]


def language(path: Path) -> str:
    """Returns the file's suffix, or for a script without one the suffix that its interpreter line implies."""
    if path.suffix:
        return path.suffix
    first_line = path.read_text().partition("\n")[0]
    if not first_line.startswith("#!"):
        return ""
    return ".py" if "python" in first_line else ".sh"


def without_quotes(comment: str) -> str:
    return re.sub(r'`[^`\n]*`|"[^"\n]*"', "", comment)


def checked_lines(text: str, suffix: str) -> Iterator[tuple[int, str]]:
    """Yields the numbered lines of code and comments, without string literals."""
    stripped = SYNTAX[suffix].sub(lambda match: without_quotes(match[0]) if match["comment"] else "\n" * match[0].count("\n"), text)
    yield from enumerate(stripped.splitlines(), 1)
    if suffix == ".py":
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str):
                yield from enumerate(without_quotes(node.value.value).splitlines(), node.lineno)


def retired_words(text: str, allowed: set[str]) -> set[str]:
    identifiers = set(re.findall(r"\w+", text)) - allowed
    return {word.lower() for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", " ".join(identifiers))} & RETIRED.keys()


def problems(path: Path) -> Iterator[str]:
    allowed = {name for prefix, names in RELEASED_IDENTIFIERS.items() if str(path).startswith(prefix) for name in names}
    suffix = language(path)
    lines = checked_lines(path.read_text(), suffix) if suffix in SYNTAX else iter(())
    for number, line in [(0, str(path)), *lines]:
        for word in sorted(retired_words(line, allowed)):
            yield f'{path}:{number}: "{word}" is a retired word; use: {RETIRED[word]}'


def main() -> int:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", *sys.argv[1:]]
    names = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    paths = [Path(name) for name in names if not EXEMPT_PATHS.search(name) and Path(name).is_file()]
    assert paths, "no files to check"
    found = [problem for path in paths for problem in problems(path)]
    sys.stdout.writelines(f"{problem}\n" for problem in found)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())

"""Compares the declarations of libvips that the build uses with the library's real headers."""

import pathlib
import subprocess

import pytest

pytestmark = pytest.mark.second_tier
DECLARATIONS = (pathlib.Path(__file__).parents[2] / "Sources/C/Images/libvips.h").read_text()


def compile_after_real_headers(source):
    flags = subprocess.check_output(["pkg-config", "--cflags", "vips"], text=True).split()
    command = ["clang", "-fsyntax-only", "-include", "vips/vips.h", *flags, "-x", "c", "-"]
    return subprocess.run(command, input=source, capture_output=True, text=True, check=False)


def test_declarations_match_the_headers():
    result = compile_after_real_headers(DECLARATIONS)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize(("right", "wrong"), [("VIPS_SIZE_FORCE, 3", "VIPS_SIZE_FORCE, 2"), ("(int threads)", "(long threads)")])
def test_a_wrong_declaration_is_detected(right, wrong):
    assert compile_after_real_headers(DECLARATIONS.replace(right, wrong)).returncode != 0

"""Tests the one-time codes, and that no script copies totp.py, mailed.py or local_cluster.py."""

import re
import unittest
from pathlib import Path

from mailed import codes_in
from totp import CODE_STEP_SECONDS, decode_seed, one_time_code

ROOT = Path(__file__).resolve().parents[2]


def python_files_with(pattern: str) -> set[str]:
    paths = (path for folder in ("scripts", "tests") for path in (ROOT / folder).rglob("*") if path.is_file())
    return {
        str(path.relative_to(ROOT))
        for path in paths
        if path.suffix == ".py" or (not path.suffix and re.match(rb"#!.*python", path.read_bytes()))
        if path.name != Path(__file__).name and re.search(pattern, path.read_text())
    }


class SharedModules(unittest.TestCase):
    def test_codes_are_the_last_six_digits_of_the_sha1_vectors_of_rfc_6238(self) -> None:
        seconds = (59, 1111111109, 1111111111, 1234567890, 2000000000, 20000000000)
        vectors = ("94287082", "07081804", "14050471", "89005924", "69279037", "65353130")
        codes = [one_time_code(b"12345678901234567890", at // CODE_STEP_SECONDS) for at in seconds]
        self.assertEqual(codes, [vector[2:] for vector in vectors])

    def test_a_seed_needs_no_padding(self) -> None:
        self.assertEqual([decode_seed(text) for text in ("", "MZXW6", "MZXW6YTB")], [b"", b"foo", b"fooba"])

    def test_one_module_computes_codes(self) -> None:
        found = python_files_with(r"(?i)\bhmac\b.*sha1|\[-1\] *& *(15|0x0?f)\b|pyotp|oathtool")
        self.assertEqual(found, {"scripts/lib/totp.py"}, "import totp instead")

    def test_a_code_is_read_from_folded_and_encoded_mail(self) -> None:
        head = b"To:\r\n <lee@harbour.example>\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n"
        self.assertEqual(codes_in(head + b"Code: 123=\r\n456\r\n"), {"lee@harbour.example": "123456"})
        self.assertEqual(codes_in(head + b"Your password was changed.\r\n"), {})

    def test_one_module_reads_mail(self) -> None:
        self.assertEqual(python_files_with(r"\^(To|Code):|message_from_"), {"scripts/lib/mailed.py"}, "import mailed")

    def test_one_module_starts_nodes(self) -> None:
        # oci.py only writes the image's default command.
        found = python_files_with(r"""(?<!"witness", )["']serve["']|serve --config""")
        self.assertEqual(found - {"scripts/lib/oci.py"}, {"scripts/lib/local_cluster.py"}, "use LocalCluster")


if __name__ == "__main__":
    unittest.main()

"""Tests of the encoding that a dataset keeps."""

import shlex

import pytest

from peer.home.datasets import DatasetRegistry
from peer.learning.errors import DataError
from peer.tabular.io.table import read_table
from peer.worker.dataset_registration import add_dataset, register_source
from peer.worker.remembered_headers import restore_header

GERMAN = ("Köln", "München", "Düsseldorf")
RUSSIAN = ("Москва", "Казань", "Северная")


def format_rows(cities, encoding, n_rows=60):
    lines = [f"{n},{cities[n % len(cities)]}\n" for n in range(n_rows)]
    return "".join(lines).encode(encoding)


class Device:
    def __init__(self, folder):
        self.home = folder / "home"
        self.path = folder / "rows.csv"
        self.registry = DatasetRegistry(self.home)

    def write(self, cities, encoding):
        self.path.write_bytes(b"n,city\n" + format_rows(cities, encoding))

    def append(self, content):
        self.path.write_bytes(self.path.read_bytes() + content)

    def register(self, options=""):
        register_source(self.home, f"{self.path}{options}")

    def forget_encoding(self):
        """Leave the registry as release 0.15.0 has written it."""
        with self.registry.edit() as (dataset,):
            dataset.encoding = None

    @property
    def stored(self):
        return self.registry.load()[0].encoding.name

    def read_cities(self):
        table = read_table(restore_header(self.home, str(self.path)))
        return {city for block in table.blocks() for city in block.columns[1]}


@pytest.fixture
def device(tmp_path):
    return Device(tmp_path)


def test_ascii_file_stores_no_encoding_until_it_needs_one(device):
    device.write(["Bonn"], "ascii")
    device.register()
    assert device.stored is None
    device.append(format_rows(RUSSIAN, "cp1251"))
    assert device.read_cities() == {"Bonn", *RUSSIAN}
    assert device.stored == "cp1251"


def test_appended_rows_do_not_change_how_earlier_ones_are_read(device):
    device.write(GERMAN, "cp1252")
    device.register()
    device.append(format_rows([f"{city} {n}" for city in RUSSIAN for n in range(20)], "cp1251"))
    assert device.read_cities() >= set(GERMAN)


def test_stored_utf8_loses_only_a_line_with_a_bad_byte(device):
    device.write(GERMAN, "utf-8")
    device.register()
    assert restore_header(device.home, str(device.path)) == str(device.path)
    device.append(b"60,K\xf6ln\n61,Bonn\n")
    assert device.read_cities() == {"Bonn", *GERMAN}


@pytest.mark.parametrize(("before", "after"), [("utf-8", "cp1252"), ("cp1252", "utf-8")])
def test_replaced_file_is_guessed_again(device, before, after):
    device.write(GERMAN, before)
    device.register()
    device.write(GERMAN, after)
    assert device.read_cities() == set(GERMAN)


def test_named_encoding_serves_every_reader_and_a_new_export(device):
    device.write(["Café"], "cp1252")
    device.register()
    device.register("#encoding=cp1253")
    assert device.read_cities() == {"Cafι"}
    device.write(["Bonn", "Café"], "cp1252")
    assert device.read_cities() == {"Bonn", "Cafι"}


def test_dataset_of_the_last_release_asks_once_for_a_legacy_encoding(device):
    device.write(GERMAN, "cp1252")
    device.register()
    device.forget_encoding()
    with pytest.raises(DataError, match="as cp1252, it holds 'Köln'") as raised:
        device.read_cities()
    *command, source = shlex.split(raised.value.next)
    assert command == ["chinwag", "data", "add"]
    add_dataset(device.home, source, None, replace=False, mapping={})
    assert device.read_cities() == set(GERMAN)


def test_dataset_of_the_last_release_asks_nothing_for_utf8(device):
    device.write(GERMAN, "utf-8")
    device.register()
    device.forget_encoding()
    assert device.read_cities() == set(GERMAN)
    assert device.stored == "utf-8-sig"

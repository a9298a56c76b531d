"""Tests for detecting and decoding legacy code pages."""

from __future__ import annotations

import sys

import pytest

from peer.tabular.io.codepages import SAMPLE_BYTES
from peer.tabular.io.table import read_table

TABLES = {
    "cp1252": (
        "Größe;Fläche;Straße;Zustand",
        "12,5;301;Mühlweg;schön",
        "9,75;298;Bäckergasse;mäßig",
    ),
    "cp1250": (
        "Rok;Waga;Województwo;Płeć",
        "2024;71,5;Łódzkie;mężczyzna",
        "2025;64;Śląskie;kobieta",
    ),
    "cp1251": ("Возраст;Вес;Город;Пол", "54;71,5;Москва;мужской", "47;64;Казань;женский"),
    "cp1253": ("Έτος;Βάρος;Πόλη;Φύλο", "2024;71,5;Αθήνα;άνδρας", "2025;64;Θεσσαλονίκη;γυναίκα"),
    "cp1254": ("Yaş;Ağırlık;Şehir;Değerlendirme", "54;71,5;İstanbul;düşük", "47;64;Muğla;yüksek"),
    "cp932": ("年齢,体重,都道府県,性別", "54,71.5,東京都,男性", "47,64,北海道,女性"),
    "gb18030": ("年龄,体重,城市,性别", "54,71.5,北京,男", "47,64,上海,女"),
    "big5": ("年齡,體重,縣市,性別", "54,71.5,臺北市,男", "47,64,高雄市,女"),
    "euc-kr": ("나이,체중,지역,성별", "54,71.5,서울,남성", "47,64,부산,여성"),
    "koi8-r": ("Дата;Вес;Станция;Погода", "1;71,5;Северная;ясно", "2;64;Южная;дождь"),
    "mac-roman": (
        "Größe;Fläche;Straße;Zustand",
        "12,5;301;Mühlweg;schön",
        "9,75;298;Bäckergasse;mäßig",
    ),
    "cp850": ("Année;Durée;Qualité;Présence", "2024;1,5;élevée;été", "2025;2;modérée;hiver"),
    "cp1255": ("גיל,משקל,עיר,מין", "54,71.5,ירושלים,זכר", "47,64,חיפה,נקבה"),
    "cp1256": ("العمر,الوزن,المدينة,الجنس", "54,71.5,القاهرة,ذكر", "47,64,دمشق,أنثى"),
    "cp874": ("อายุ,น้ำหนัก,จังหวัด,เพศ", "54,71.5,กรุงเทพ,ชาย", "47,64,เชียงใหม่,หญิง"),
}

WESTERN = {
    "units": ("time,temp °C,area m²,PM10 µg/m³", "1,2.5,30,12±1", "2,3.5,31,14±1"),
    "one name": ("age,weight,name,group", "54,71.5,José,a", "47,64,Anna,b"),
    "one word": ("rooms,rent,place,kind", "2,540,café,a", "3,720,bar,b"),
    "quotes": ("age,weight,answer,drug", "54,71.5,don’t know,a", "47,64,“maybe” – or not,b"),
    "prices": ("Menge;Preis in €;Sorte;Kauf", "3;1,5;Apfel;ja", "4;2;Birne;nein"),
    "an odd name": ("fault,temp", "Tuë Lâbü-Neçväsâ,61", "idle,60"),
    "french": ("Année,Durée,Température,Qualité", "2024,1.5,20,très faible", "2025,2,21,élevée"),
}


@pytest.mark.parametrize("page", TABLES)
def test_legacy_encodings_round_trip(make_file, page):
    lines = TABLES[page]
    table = read_table(make_file("\r\n".join([*lines, ""]).encode(page)))
    cut = [tuple(line.split(";" if ";" in line else ",")) for line in lines]
    assert [
        table.names,
        *(row for block in table.blocks() for row in zip(*block.columns, strict=True)),
    ] == cut
    assert [note for note in table.notes if "is not UTF-8; it was read as" in note]


@pytest.mark.parametrize("kind", WESTERN)
def test_few_non_ascii_characters_default_to_cp1252(make_file, kind):
    lines = WESTERN[kind]
    table = read_table(make_file("\n".join([*lines, ""]).encode("cp1252")))
    assert table.notes == ("rows.csv is not UTF-8; it was read as cp1252.",)
    assert table.names == tuple(lines[0].split(";" if ";" in lines[0] else ","))


def test_mixed_utf8_and_cp1252_is_decoded(make_file):
    # Some characters span chunk boundaries.
    lines = ["Ort;Größe;Zustand", *["Köln;12;schön"] * 40_000]
    table = read_table(make_file("\n".join(lines).encode() + "\nMülheim;9;gut\n".encode("cp1252")))
    assert (table.names, table.notes) == (
        ("Ort", "Größe", "Zustand"),
        ("rows.csv is not UTF-8; it was read as utf-8-and-cp1252.",),
    )
    found = [row for block in table.blocks() for row in zip(*block.columns, strict=True)]
    assert set(found[:-1]) == {("Köln", "12", "schön")}
    assert found[-1] == ("Mülheim", "9", "gut")


def test_code_page_must_decode_whole_file(make_file):
    first = "年齢,都道府県\n" + "".join(f"{i},東京都{i}\n" for i in range(SAMPLE_BYTES // 8))
    source = make_file(first.encode("cp932") + b"7,\x82\n")
    assert "cp932" not in read_table(source).notes[0]
    assert sum(len(block.lines) for block in read_table(source).blocks()) == SAMPLE_BYTES // 8 + 1


def test_missing_chardet_falls_back_to_cp1252(make_file, monkeypatch):
    monkeypatch.setitem(sys.modules, "chardet", None)
    assert read_table(make_file("a,Größe\n1,2\n".encode("cp1252"))).names == ("a", "Größe")
    (note,) = read_table(make_file(b"a,\x81b\n1,2\n")).notes
    assert "latin-1" in note


def test_utf8_rows_below_cp1252_rows_are_not_garbled(make_file):
    old = "".join(f"{k},München\n" for k in range(9000)).encode("cp1252")
    table = read_table(make_file(b"n,city\n" + old + "1,München\n".encode()))
    assert {city for block in table.blocks() for city in block.columns[1]} == {"München"}

"""Tests for guessing, naming and decoding character encodings."""

from __future__ import annotations

from random import Random

import pytest

from peer.learning.errors import DataError
from peer.tabular.io.delimited.non_data_row_filter import IrregularLines
from peer.tabular.io.file_validation import LEGACY_ENCODING
from peer.tabular.io.table import read_table
from peer.tabular.io.table_questions import find_question
from peer.tabular.io.text_encodings import UTF_8, guess_encoding, sample_cells
from peer.text.user_messages import get_cause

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


def read_cells(source):
    table = read_table(source)
    rows = [row for block in table.blocks() for row in zip(*block.columns, strict=True)]
    return [table.names, *rows]


def split_lines(lines):
    return [tuple(line.split(";" if ";" in line else ",")) for line in lines]


@pytest.mark.parametrize("page", TABLES)
def test_legacy_encoding_is_guessed_or_offered(make_file, page):
    source = make_file("\r\n".join([*TABLES[page], ""]).encode(page))
    [note] = read_table(source).notes
    question = find_question([note], "encoding")
    if question is None:
        assert get_cause(note) == LEGACY_ENCODING
    elif page != "cp1252":
        source = question.format_source(question.if_no)
    assert read_cells(source) == split_lines(TABLES[page])


def test_answer_about_a_folder_spares_its_unicode_files(tmp_path):
    (tmp_path / "1.csv").write_text("n,city\n1,Zürich\n2,Bern\n", "utf-8")
    (tmp_path / "2.csv").write_text("n,city\n3,Genève\n4,Bern\n", "cp1252")
    question = find_question(read_table(tmp_path).notes, "codepage")
    for answer, city in ((question.if_yes, "Genève"), (question.if_no, "Genčve")):
        source = question.format_source(answer)
        assert [row[1] for row in read_cells(source)[1::2]] == ["Zürich", city]
        assert find_question(read_table(source).notes, "codepage") is None


@pytest.mark.parametrize("kind", WESTERN)
def test_few_western_characters_are_guessed(make_file, kind):
    source = make_file("\n".join([*WESTERN[kind], ""]).encode("cp1252"))
    assert read_cells(source) == split_lines(WESTERN[kind])


@pytest.mark.parametrize("kind", WESTERN)
def test_named_encoding_overrides_the_guess(make_file, kind):
    source = make_file("\n".join([*WESTERN[kind], ""]).encode("cp1252"))
    assert read_cells(f"{source}#encoding=windows-1252") == split_lines(WESTERN[kind])


@pytest.mark.parametrize("lines", [*TABLES.values(), *WESTERN.values()])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_unicode_is_read_without_a_note(make_file, lines, encoding):
    source = make_file("\n".join([*lines, ""]).encode(encoding))
    assert read_cells(source) == split_lines(lines)
    assert read_table(source).notes == ()


def test_note_quotes_cells_as_they_were_read(make_file):
    source = make_file("Größe;Ort\n1;Köln\n".encode("cp1252"))
    (note,) = read_table(f"{source}#encoding=cp1251").notes
    assert "cp1251, which gives 'GrцЯe', 'Kцln'" in note
    assert "#encoding=" in note


@pytest.mark.parametrize("name", ["klingon", "base64", "%00"])
def test_unknown_encoding_is_refused(make_file, name):
    source = make_file(b"a,b\n1,2\n")
    with pytest.raises(DataError, match="is not a character encoding"):
        read_table(f"{source}#encoding={name}")


def test_character_that_is_still_being_written_does_not_change_the_guess():
    text = "Ort,Größe\n1,Köln\n2,Mü".encode()[:-1]
    assert guess_encoding(sample_cells([text[:7], text[7:]])).codec == UTF_8


def test_first_accent_may_come_late(make_file):
    text = "n,Ort\n" + "1,Bonn\n" * 60_000 + "2,München\n3,Köln\n4,Düsseldorf\n"
    assert read_cells(make_file(text.encode("cp1252")))[-2] == ("3", "Köln")


@pytest.mark.parametrize("header", ["time,temp", "time,Temp °C"])
@pytest.mark.parametrize("seed", range(20))
def test_line_noise_changes_no_other_line(make_file, header, seed):
    random = Random(seed)
    noise = bytes(random.choices(range(35, 256), k=random.randint(2, 20)))
    lines = [header, *(f"{n},{20 + n % 7}" for n in range(100))]
    content = "\n".join([*lines, ""]).encode() + b"100,2" + noise + b"\n101,20\n"
    cells = read_cells(make_file(content))
    assert (cells[:101], cells[-1]) == (split_lines(lines), ("101", "20"))


def test_legacy_text_may_hold_a_cell_that_is_valid_utf_8():
    text = ("性别\n" + "男\n女\n" * 20).encode("gb18030")
    assert sample_cells([text]) == tuple(text.split()[:3])


@pytest.mark.parametrize("option", ["", "#encoding=utf-8"])
def test_invalid_byte_costs_only_its_line(make_file, option):
    rows = "".join(f"{n},Köln\n" for n in range(50)).encode()
    source = make_file(b"n,Ort\n" + rows + b"7,K\xf6ln\n" + rows)
    table = read_table(f"{source}{option}")
    irregular = IrregularLines()
    cities = [city for block in table.blocks(irregular=irregular) for city in block.columns[1]]
    assert cities == ["Köln"] * 100
    assert irregular.n_damaged == 1

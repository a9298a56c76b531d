"""Size limits of .ods, .xls and .xlsb workbooks. The files are built record by record."""

import struct
import zipfile

import pytest

from peer.learning.errors import DataError
from peer.tabular.io.formats import binary_sheet_size
from peer.tabular.io.table import read_table

ODS_TEMPLATE = """<office:document-content xmlns:office="urn:oasis:names:tc:opendocument:xmlns:office:1.0"
xmlns:table="urn:oasis:names:tc:opendocument:xmlns:table:1.0" xmlns:text="urn:oasis:names:tc:opendocument:xmlns:text:1.0">
<office:body><office:spreadsheet>{}</office:spreadsheet></office:body></office:document-content>"""


def write_archive(path, members):
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in members.items():
            archive.writestr(name, content)
    return str(path)


def format_ods_rows(n_rows, n_columns, text):
    cell = f'<table:table-cell table:number-columns-repeated="{n_columns}"/>'
    if text:
        cell = cell.replace(
            "/>", f' office:value-type="string"><text:p>{text}</text:p></table:table-cell>'
        )
    return f'<table:table-row table:number-rows-repeated="{n_rows}">{cell}</table:table-row>'


@pytest.mark.parametrize(
    ("sheets", "message"),
    [
        ([[(1_000_000, 1000, "x")]], "row 1,000,000 and column 1,000"),
        ([[(1000, 10, "x" * 30_000)]], "more than 256 MiB"),
        ([[(6000, 1000, "x")], [(6000, 1000, "x")]], "its sheets span more than"),
        ([[(3, 2, "x"), (60_000, 2, ""), (1, 1, "stray")]], "extends to row 60,004"),
    ],
)
def test_oversized_ods_file_is_refused(tmp_path, sheets, message):
    tables = ""
    for number, blocks in enumerate(sheets):
        tables += f'<table:table table:name="S{number}">{"".join(format_ods_rows(*block) for block in blocks)}</table:table>'
    members = {
        "mimetype": "application/vnd.oasis.opendocument.spreadsheet",
        "META-INF/manifest.xml": "<manifest/>",
    }
    with pytest.raises(DataError, match=message):
        read_table(
            write_archive(
                tmp_path / "book.ods", members | {"content.xml": ODS_TEMPLATE.format(tables)}
            )
        )


def encode_xls_record(kind, content=b""):
    return struct.pack("<HH", kind, len(content)) + content


@pytest.mark.parametrize(
    ("sheets", "message"),
    [
        ([[(0, 0), (65_535, 255)]], "row 65,536 and column 256"),
        ([[(30_000, 255)], [(30_000, 255)]], "its sheets span more than"),
        ([[(row, 0) for row in range(34_000)]], "more than 256 MiB"),
    ],
)
def test_oversized_xls_file_is_refused(tmp_path, monkeypatch, sheets, message):
    stream = encode_xls_record(
        0x00FC, struct.pack("<IIHB", 1, 1, 8000, 0) + b"x" * 8000
    ) + encode_xls_record(0x000A)
    for cells in sheets:
        stream += b"".join(
            encode_xls_record(0x00FD, struct.pack("<HHHI", row, column, 0, 0))
            for row, column in cells
        )
        stream += encode_xls_record(0x000A)
    monkeypatch.setattr(binary_sheet_size, "_read_xls_stream", lambda path: stream)
    (tmp_path / "book.xls").write_bytes(b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1")
    with pytest.raises(DataError, match=message):
        read_table(str(tmp_path / "book.xls"))


def encode_varint(number):
    if number < 0x80:
        return bytes([number])
    return bytes([number & 0x7F | 0x80]) + encode_varint(number >> 7)


def encode_xlsb_record(kind, content=b""):
    return encode_varint(kind) + encode_varint(len(content)) + content


def encode_xlsb_text(text):
    return struct.pack("<I", len(text)) + text.encode("utf-16-le")


def write_xlsb(path, texts, cells):
    """Write a workbook of one sheet. `cells` holds a (row, column, index into `texts`) for each
    value.
    """
    sheet = encode_xlsb_record(148, struct.pack("<4I", 0, 1, 0, 1)) + encode_xlsb_record(145)
    for row, column, index in cells:
        sheet += encode_xlsb_record(0, struct.pack("<I13x", row)) + encode_xlsb_record(
            7, struct.pack("<3I", column, 0, index)
        )
    items = b"".join(encode_xlsb_record(19, b"\0" + encode_xlsb_text(text)) for text in texts)
    entry = struct.pack("<2I", 0, 1) + encode_xlsb_text("rId1") + encode_xlsb_text("Data")
    members = {
        "xl/workbook.bin": encode_xlsb_record(156, entry)
        + encode_xlsb_record(144)
        + encode_xlsb_record(132),
        "xl/_rels/workbook.bin.rels": '<Relationships><Relationship Id="rId1" Target="worksheets/sheet1.bin"/></Relationships>',
        "xl/sharedStrings.bin": encode_xlsb_record(159, struct.pack("<2I", len(texts), len(texts)))
        + items,
        "xl/worksheets/sheet1.bin": sheet + encode_xlsb_record(146),
    }
    return write_archive(path, members)


def test_xlsb_file_is_read_unless_it_is_oversized(tmp_path):
    cells = [(0, 0, 0), (0, 1, 1), (1, 0, 2), (1, 1, 3), (2, 0, 3), (2, 1, 2)]
    texts = ["age", "dose", "1", "2", "x" * 32_000]
    assert read_table(write_xlsb(tmp_path / "small.xlsb", texts, cells)).names == ("age", "dose")
    with pytest.raises(DataError, match="row 1,048,576 and column 16,384"):
        read_table(write_xlsb(tmp_path / "stray.xlsb", texts, [*cells, (1_048_575, 16_383, 0)]))
    with pytest.raises(DataError, match="more than 256 MiB"):
        read_table(write_xlsb(tmp_path / "long.xlsb", texts, [(row, 0, 4) for row in range(9000)]))

//! Tests of the reader: each way to save rows gives the same rows, and what is unclear is refused with its cause.

use std::io::{Cursor, Read, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::types::limits;

type Pairs = Vec<(String, String)>;

#[derive(Debug, Default)]
struct Seen {
    rows: Pairs,
    bad: Vec<u64>,
    stop: Option<String>,
    /// Each checkpoint, with the number of rows before it.
    points: Vec<(LoadPoint, usize)>,
}

/// A pipe that gives at most this many bytes at a time.
struct Slow(Cursor<Vec<u8>>, usize);

impl Read for Slow {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = into.len().min(self.1);
        self.0.read(&mut into[..count])
    }
}

const fn options(skip_bad: bool) -> Options {
    Options {
        table: None,
        skip_bad,
        key_field: None,
        sort_field: None,
        expiry_field: None,
        dynamodb: false,
        items: None,
    }
}

const STRICT: Options = options(false);
const SKIP: Options = options(true);

fn by(name: &str) -> Options {
    Options { key_field: Some(name.to_owned()), ..STRICT }
}

fn reader(file: &[u8], options: Options, step: usize) -> io::Result<Reader> {
    Reader::new(Box::new(Slow(Cursor::new(file.to_vec()), step)), options)
}

fn run(reader: Reader) -> Seen {
    let mut seen = Seen::default();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    reader.run(|chunk| {
        match chunk {
            Chunk::Batch(batch) => {
                assert!(batch.rows.len() <= BATCH_ROWS);
                seen.rows.extend(
                    batch.rows.iter().map(|(_, row)| (text(row.key.partition_key()), text(&row.value))),
                );
                seen.bad.extend(batch.bad.iter().map(|(at, _)| at.line));
                seen.points.push((batch.point, seen.rows.len()));
            }
            Chunk::Stopped(at, problem) => seen.stop = Some(format!("{at}: {problem}")),
        }
        true
    });
    seen
}

fn read(file: impl AsRef<[u8]>, options: Options) -> Seen {
    match reader(file.as_ref(), options, usize::MAX) {
        Ok(reader) => run(reader),
        Err(error) => Seen { stop: Some(error.to_string()), ..Seen::default() },
    }
}

fn pairs(rows: &[(&str, &str)]) -> Pairs {
    rows.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(bytes).expect("a Vec takes all");
    packed.finish().expect("a Vec takes all")
}

const TEXT: &str = "{\"key\":\"a\",\"value\":\"1\"}\n\n{\"key\":\"b\",\"value\":\"2\"}\nbad\n{\"key\":\"c\",\"value\":\"3\"}";

#[test]
fn a_bad_line_stops_and_the_point_is_its_start() {
    let mut seen = read(TEXT, STRICT);
    assert_eq!(seen.rows.len(), 2);
    assert!(seen.stop.is_some_and(|stop| stop.starts_with("line 4: ")));
    let prefix = &TEXT[..TEXT.find("bad").expect("there")];
    let (point, _) = seen.points.pop().expect("a checkpoint");
    // Checkpoints that release 0.1.0 has saved have these numbers and this hash, too.
    let blake3 = blake3::hash(prefix.as_bytes()).to_hex().to_string();
    assert_eq!(point, LoadPoint { offset: prefix.len() as u64, lines: 3, rows: 2, blake3 });
    let resumed = |file: &str, options| {
        let mut reader = reader(file.as_bytes(), options, usize::MAX).expect("text");
        reader.resume(point.clone()).then(|| run(reader))
    };
    let mended = format!("{prefix}{{\"key\":\"x\",\"value\":\"4\"}}\nworse");
    let seen = resumed(&mended, SKIP).expect("the same before the checkpoint");
    assert_eq!((seen.rows, seen.bad), (pairs(&[("x", "4")]), vec![5]));
    assert!(resumed(&mended.replacen('a', "z", 1), STRICT).is_none(), "changed");
    assert!(resumed("short", STRICT).is_none(), "cut");
    assert!(resumed(&mended, by("key")).is_none(), "other rows");
}

#[test]
fn a_bad_row_is_skipped_without_the_row_behind_it() {
    let row = r#"{"key":"a","value":"1"}"#;
    let cuts = (1..row.len()).map(|end| row[..end].to_owned());
    for bad in
        cuts.chain(["bad", "[INFO] x", "[1]", "}", "{\"key\":\"k\",\"value\":\"v\"} x"].map(String::from))
    {
        let seen = read(format!("{bad}\n{row}\n{bad}\n{row}"), SKIP);
        assert_eq!((seen.rows.len(), seen.bad, seen.stop), (2, vec![1, 3], None), "{bad}");
    }
    let seen = read(format!("[{row},\nnull,\n{{\"key\":1}},{row}]"), SKIP);
    assert_eq!((seen.rows.len(), seen.bad, seen.stop), (2, vec![2, 3], None));
    let seen = read("Title\nkey,value\na,1,2\n\"b\"x,1\nkey,value\nc,3\n", SKIP);
    assert_eq!((seen.rows, seen.bad, seen.stop), (pairs(&[("c", "3")]), vec![1, 3, 4, 5], None));
}

#[test]
fn a_title_a_second_header_and_an_indented_stump_are_skipped() {
    let files = [
        "# rows of key and value\n{\"key\":\"b\",\"value\":\"2\"}\n",
        "\u{feff}key,value\n\u{feff}key,value\nb,2\n",
        "  {\"key\":\"a\",\"value\":\"1\"\n  {\"key\":\"b\",\"value\":\"2\"}\n",
    ];
    for file in files {
        let seen = read(file, SKIP);
        assert_eq!((seen.rows, seen.bad.len()), (pairs(&[("b", "2")]), 1), "{file}");
    }
}

#[test]
fn what_may_hide_other_rows_is_not_skipped() {
    for file in [
        "key,value\na,\"1\nb,2\nc,\"3\"\n",
        "key,value\na,\"1\nb,2\n",
        "[{\"key\":\"a\",\"value\":\"1},{\"key\":\"b\",\"value\":\"2\"}]",
        "{\n \"key\": \"a\",\n \"value\": \"1\"\n{\n \"key\": \"b\",\n \"value\": \"2\"\n}\n",
    ] {
        let seen = read(file, SKIP);
        assert!(seen.rows.is_empty() && seen.stop.is_some(), "{file}: {seen:?}");
    }
}

#[test]
fn limits_end_endless_rows() {
    let endless = |start: &'static str, byte| {
        let from = Box::new(start.as_bytes().chain(io::repeat(byte)));
        run(Reader::new(from, STRICT).expect("text")).stop.expect("stopped")
    };
    assert!(endless("key,value\na,", b'x').starts_with("line 2: row: is over the limit"));
    let rest = &b"\n{\"key\":\"a\",\"value\":\"1\"}\n"[..];
    let long = io::repeat(b'x').take(limits::ROW_LINE_BYTES as u64 + 5).chain(rest);
    let seen = run(Reader::new(Box::new(long), SKIP).expect("text"));
    assert_eq!((seen.rows.len(), seen.bad, seen.stop), (1, vec![1], None));
    let many = limits::ROW_FIELDS_MAX;
    for wide in [format!("id,v\na{}", ",".repeat(many)), format!("{{{}\"id\":1}}", "\"\":0,".repeat(many))] {
        assert!(read(wide, by("id")).stop.is_some_and(|stop| stop.contains("16384 fields")));
    }
}

#[test]
fn batches_are_bounded() {
    let seen = read("{\"key\":\"a\",\"value\":\"1\"}\n".repeat(BATCH_ROWS * 2 + 5), STRICT);
    assert_eq!(seen.rows.len(), BATCH_ROWS * 2 + 5);
}

#[test]
fn files_from_editors_and_spreadsheets_give_the_same_rows() {
    for file in [
        "KEY;Value\r\na;1,5\r\n7;\r\n",
        "sep=;\n;;\nvalue;key;;\n1,5;a;;\n;;;\n\n;7;;",
        "\"key\" , \"value\"\n a , \"1,5\" \n7 , \n",
        "key\tsort\tvalue\tvalue_b64\texpires_at_ms\ra\t\t\tMSw1\t\r7\t\t\t\t\r",
        "key value\na 1,5\n7 \"\"\n",
        "{\"Key\":\"a\",\"VALUE\":\"1,5\"},{\"key\":7,\"sort\":null,\"value\":\"\"},\n",
        "{\"key\":\"a\",\n \"value\":\"1,5\"}\n\u{feff}{\"key\":7,\"value\":\"\"}\n",
        "[]\n[ {\"key\":\"a\",\"value\":\"1,5\"}, ]\n[{\"key\":7,\"value\":\"\"}]",
    ] {
        let seen = read(file, STRICT);
        assert_eq!((seen.rows, seen.stop), (pairs(&[("a", "1,5"), ("7", "")]), None), "{file}");
    }
}

#[test]
fn with_a_key_field_the_row_is_the_value() {
    for (file, key, value) in [
        ("Name;ID;\n\"A \"\"b\"\"\";007;\n", "007", r#"{"Name":"A \"b\"","ID":"007"}"#),
        (",id\n0,a\n", "a", r#"{"column 1":"0","id":"a"}"#),
        ("id,\"x, y\"\na, b\n", "a", r#"{"id":"a","x, y":" b"}"#),
        ("id\na\n", "a", r#"{"id":"a"}"#),
        (r#"[{"z": [1.50, "a b"], "id": 12345678901234567890123}]"#, "12345678901234567890123", {
            r#"{"z":[1.50,"a b"],"id":12345678901234567890123}"#
        }),
        (r#"{"ID":1,"id":{"$oid":"5f"}}"#, "5f", r#"{"ID":1,"id":{"$oid":"5f"}}"#),
    ] {
        let seen = read(file, by("id"));
        assert_eq!((seen.rows, seen.stop), (pairs(&[(key, value)]), None), "{file}");
    }
}

#[test]
fn an_unclear_file_is_refused_with_its_cause() {
    let packed = gzip(b"key,value\na,1\n");
    for (file, options, cause) in [
        (&b"key,value\ncaf\xe9,1\n"[..], STRICT, "line 2: row: is not UTF-8"),
        (b"{\"key\":\"caf\xe9\",\"value\":1}", STRICT, "line 1: row: is not UTF-8"),
        (b"Prices\n\nkey,value\na,1\n", STRICT, "title above the header or first row in line 3"),
        (b"key,value,expires_at_ms\na,1,1900000000\n", STRICT, "seconds"),
        (b"id,name\n1,a\n", STRICT, "--key-field"),
        (b"key,value,note\na,1,\n", STRICT, "line 1: note: is no field"),
        (b"id,name\n1,a\n", by("sku"), "column \"sku\""),
        (b"{\"rows\":[]}", by("id"), "id: is missing; the row has: rows"),
        (b"id,a\n,1\n", by("id"), "line 2: id: is empty"),
        (b"id,a,a\n1,2,3\n", by("id"), "column a twice"),
        (b"key,value\na,1,5\n", STRICT, "has 3 cells, and the header has 2"),
        (b"[{\"key\":1,\"value\":1},{\"key\":2}]", STRICT, "line 1, row 2: value: is missing"),
        (b"[{\"key\":1,\"value\":1},", STRICT, "cut short"),
        (&packed[..packed.len() - 3], STRICT, "gzip data is damaged or cut short"),
        (b"\xff\xfe{\0\0\xd8}\0", STRICT, "UTF-16 text is damaged"),
        (b"PK\x03\x04", STRICT, "spreadsheet"),
    ] {
        let stop = read(file, options).stop.unwrap_or_default();
        assert!(stop.contains(cause), "{cause}: {stop}");
    }
}

fn written(rows: &Pairs, format: usize) -> String {
    let objects: Vec<_> = rows.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
    let table = |separator: char, end: &str| {
        let cell = |text: &str| match text.contains([separator, '"', '\r', '\n']) {
            true => format!("\"{}\"", text.replace('"', "\"\"")),
            false => text.to_owned(),
        };
        let lines = rows.iter().map(|(key, value)| format!("{}{separator}{}{end}", cell(key), cell(value)));
        format!("Key{separator}Value{end}{}", lines.collect::<String>())
    };
    match format {
        0 => objects.iter().map(|object| format!("{object}\r\n")).collect(),
        1 => objects.iter().map(|object| format!("{object:#}\n")).collect(),
        2 => json!(objects).to_string(),
        3 => format!("{:#}", json!(objects)),
        4 => table(',', "\r\n"),
        5 => table('\t', "\n"),
        _ => table(';', "\r"),
    }
}

fn encoded(text: &str, encoding: usize) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    match encoding {
        0 => text.into(),
        1 => marked.into(),
        2 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        3 => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        4 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => {
            let bytes = encoded(text, 2);
            let (first, second) = bytes.split_at(bytes.len() / 2);
            [gzip(first), gzip(second)].concat()
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn each_format_gives_its_rows_from_each_checkpoint(
        rows in proptest::collection::vec(("k[a é😀,;\t\r\n\"\\\\{}\\[\\]]{0,5}", "[a é😀,;\t\r\n\"\\\\{}\\[\\]]{0,8}"), 0..5),
        format in 0..7_usize,
        encoding in 0..6_usize,
        step in 1..40_usize,
        point in any::<proptest::sample::Index>(),
    ) {
        let file = encoded(&written(&rows, format), encoding);
        let seen = run(reader(&file, STRICT, step).expect("text"));
        prop_assert_eq!((&seen.rows, seen.stop), (&rows, None));
        let (point, before) = point.get(&seen.points).clone();
        let mut again = reader(&file, STRICT, usize::MAX).expect("text");
        prop_assert!(again.resume(point));
        let rest = run(again);
        prop_assert_eq!((&rest.rows[..], rest.stop), (&rows[before..], None));
    }

    #[test]
    fn junk_gives_the_same_however_it_arrives(
        start in "|\\[|\\{|key,value\n|key , value\r",
        junk in "([ ,\"\r\n\\\\{}\\[\\]:a\u{feff}]|\\{\"key\":1,\"value\":2\\}){0,24}",
    ) {
        let file = start + &junk;
        let whole = read(&file, SKIP);
        let slow = run(reader(file.as_bytes(), SKIP, 1).expect("text"));
        prop_assert_eq!((whole.rows, whole.bad, whole.stop), (slow.rows, slow.bad, slow.stop));
    }
}

fn of_dynamodb() -> Options {
    Options { dynamodb: true, ..by("id") }
}

#[test]
fn items_of_dynamodb_become_plain_json() {
    let item = r#"{"id":{"N":"12345678901234567890123456789012345678"},"b":{"B":"/w=="},"no":{"NULL":true},
        "m":{"M":{"l":{"L":[{"BOOL":true},{"NS":["-0.10","1E+125"]},{"SS":["\"]"]},{"BS":[]}]}}}}"#;
    let id = "12345678901234567890123456789012345678";
    let plain = format!(r#"{{"b":"/w==","id":{id},"m":{{"l":[true,[-0.10,1E+125],["\"]"],[]]}},"no":null}}"#);
    assert_eq!(read(item, of_dynamodb()).rows, pairs(&[(id, &plain)]));
    let console = r#""id","gone","n","list","text"
"a","","007","[{""M"":{""n"":{""N"":""1.0""}}}]","[1]""#;
    let plain = r#"{"id":"a","list":[{"n":1.0}],"n":"007","text":"[1]"}"#;
    assert_eq!(read(console, of_dynamodb()).rows, pairs(&[("a", plain)]));
}

#[test]
fn the_cells_of_the_console_lose_their_second_quotes() {
    for (cell, value) in [
        (r#""a, b""#, json!("a, b")),
        (r#""say ""hi""""#, json!("say \"hi\"")),
        ("\"a\nb\"", json!("a\nb")),
        (r#""[{""S"":""text""}]""#, json!(r#"[{"S":"text"}]"#)),
        (r#"{"a","b, c"}"#, json!(["a", "b, c"])),
        // The console would not have written these, so another program has.
        (r#""word""#, json!("\"word\"")),
        (r#""a", "b""#, json!(r#""a", "b""#)),
        ("\"", json!("\"")),
        ("a, b", json!("a, b")),
    ] {
        let file = format!("id,v\n\"\"\" k\"\"\",\"{}\"", cell.replace('"', "\"\""));
        assert_eq!(
            read(file, of_dynamodb()).rows,
            pairs(&[(" k", &json!({"id": " k", "v": value}).to_string())])
        );
    }
}

#[test]
fn other_forms_of_dynamodb_give_the_same_row() {
    let old_console = r#""id (S)","n (N)","ok (BOOL)","no (NULL)","set (SS)","l (L)"
"a","1.50","TRUE","true","{ ""x"", ""y"" } ","[  {    ""N"" : ""1""  }]""#;
    let pipeline = r#"{"id":{"s":"a"},"n":{"n":"1.50"},"ok":{"bOOL":true},"no":{"nULLValue":true},"set":{"sS":["x","y"]},"l":{"l":[{"n":"1"}]}}"#;
    let get = format!(r#"{{"Item":{pipeline},"ConsumedCapacity":{{"CapacityUnits":1}}}}"#);
    let batch = format!("{{\n \"Shop\": [\n  {{\"PutRequest\": {{\"Item\": {pipeline}}}}}\n ]\n}}\n");
    let plain = r#"{"id":"a","l":[1],"n":1.50,"no":null,"ok":true,"set":["x","y"]}"#;
    for file in [old_console, pipeline, &get, &batch] {
        let seen = read(file, of_dynamodb());
        assert_eq!((seen.rows, seen.stop), (pairs(&[("a", plain)]), None), "{file}");
    }
    assert_eq!(read("id (S),n (N)\na,1", Options { dynamodb: true, ..by("id (S)") }).rows.len(), 1);
}

#[test]
fn what_is_no_whole_output_of_dynamodb_is_named() {
    let deep = format!(r#"{{"id":{}{}}}"#, r#"{"L":["#.repeat(1_000), "]}".repeat(1_000));
    for (file, cause) in [
        (r#"{"id":"a"}"#, "typed JSON"),
        (r#"{"id":{"N":"true"}}"#, "no number"),
        (r#"{"id":{"N":"1,\"admin\":true"}}"#, "no number"),
        (r#"{"id":{"S":"a"},"tags":["x"]}"#, "without a type"),
        (&deep, "recursion"),
        (r#"{"Items":[{"id":{"S":"a"}}"#, "cut short"),
        (r#"{"Items":[],"Count":"#, "cut short"),
        (r#"{"Items":[{"id":"a"}]}"#, "leave out --dynamodb"),
        ("$ion_1_0 {Item:{id:\"a\"}}", "Amazon Ion"),
        (" $ion_1_0 {Item:{id:\"a\"}}", "Amazon Ion"),
        ("{Item:{id:\"a\"}}", "Amazon Ion"),
        (r#"{"Metadata":{"WriteTimestampMicros":{"N":"1"}},"Keys":{"id":{"S":"a"}}}"#, "full export"),
        (r#"{"Records":[{"eventName":"INSERT","dynamodb":{}}]}"#, "full export"),
        (r#"{"ModelName":"m","DataModel":[]}"#, "NoSQL Workbench"),
        (r#"{"DataModel":[{"TableName":"t","KeyAttributes":{}}]}"#, "NoSQL Workbench"),
        (r#"{"Shop":[],"Other":[]}"#, "several tables"),
        (r#"{"Shop":[]} {"Other":[]}"#, "several tables"),
        (r#"{"Items":[],"Other":[{"PutRequest":{}}]}"#, "several tables"),
        (r#"[{"Item":{"id":{"S":"z"}}},[{"id":{"S":"a"}},{"id":{"S":"b"}}]]"#, "typed JSON"),
        (r#"{"Shop":[]"#, "cut short"),
        (r#"{"Shop":[{"DeleteRequest":{"Key":{}}}]}"#, "only stores"),
        (r#"{"RequestItems":{"Shop":[]}}"#, "jq .RequestItems"),
        (r#"{"Responses":{"Shop":[]}}"#, "jq .Responses"),
        (r#"[{"Put":{"TableName":"Shop","Item":{}}}]"#, "transact-write-items"),
        (r#"{"itemCount":1,"dataFileS3Key":"a"}"#, "name the folder"),
        ("None\t1\t1\nID\ta", "--output json"),
        ("Count: 1\nItems:\n- id:\n    S: a", "--output json"),
        ("id,n\n1.23457E+11,1", "spreadsheet"),
        ("id (S),n (N)\na,\"1,5\"", "type N"),
        (r#"{"Items":[],"NextToken":"x"}"#, "Append the next pages"),
        (r#"{"Items":[],"LastEvaluatedKey":{"id":{"S":"a"}}}"#, "stopped before"),
    ] {
        let stop = read(file, of_dynamodb()).stop;
        assert!(stop.as_ref().is_some_and(|stop| stop.contains(cause)), "{cause}: {stop:?}");
    }
    let skipping = Options { skip_bad: true, ..of_dynamodb() };
    assert_eq!(read("----------\nid,v\na,1", Options { skip_bad: true, ..of_dynamodb() }).stop, None);
    assert!(read(r#"{"Items":[],"NextToken":"x"}"#, skipping).stop.is_some());
    assert!(read(r#"{"Item":{}}"#, by("id")).stop.expect("refused").contains("--dynamodb"));
}

#[test]
fn a_field_of_expiry_has_seconds_or_milliseconds() {
    let options = Options { expiry_field: Some("ttl".into()), ..by("id") };
    let expiry = |ttl: &str| options.row_of_json(format!(r#"{{"id":1,"TTL":{ttl}}}"#).as_bytes());
    for ttl in ["1900000000.5", "\"1900000000500\""] {
        assert_eq!(expiry(ttl).expect(ttl).expires_at_ms, Some(1_900_000_000_500));
    }
    for ttl in ["null", "\"\"", "0", "-1", "253402300799", "999999999999"] {
        assert_eq!(expiry(ttl).expect(ttl).expires_at_ms, None);
    }
    for ttl in ["\"2030-01-01\"", "\"NaN\""] {
        let problem = format!("{:?}", expiry(ttl).expect_err(ttl));
        assert!(problem.contains("seconds or milliseconds"), "{problem}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn each_output_of_dynamodb_gives_the_same_rows_and_can_be_resumed(
        texts in prop::collection::vec(r#"[a\]\[{}",:\\\n]{1,6}|Items"#, 0..5),
        step in 1..40usize,
    ) {
        let items: Vec<_> = texts.iter().map(|text| json!({"id": {"S": text}, "Items": {"SS": [text]}})).collect();
        let wanted: Pairs =
            texts.iter().map(|text| (text.clone(), json!({"Items": [text], "id": text}).to_string())).collect();
        let scan = json!({"Count": items.len(), "Items": items, "LastEvaluatedKey": null});
        let first_page = json!({"Items": [], "NextToken": "x"});
        let export: String = items.iter().map(|item| format!("{}\n", json!({"Item": item}))).collect();
        for file in [export, scan.to_string(), format!("{first_page:#}\r\n\u{feff}{scan:#}\n"), json!(items).to_string()] {
            let seen = run(reader(file.as_bytes(), of_dynamodb(), step).expect("text"));
            prop_assert_eq!((&seen.rows, seen.stop), (&wanted, None), "{}", file);
            for (point, done) in seen.points {
                let mut resumed = reader(file.as_bytes(), of_dynamodb(), usize::MAX).expect("text");
                prop_assert!(resumed.resume(point));
                prop_assert_eq!(&run(resumed).rows[..], &wanted[done..]);
            }
        }
    }
}

use super::*;
use clap::Parser;
use fastrand::Rng;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    table: TableArgs,
    #[arg(long)]
    no_convert: bool,
    #[arg(long)]
    id: Option<String>,
    /// The format of the file's ending.
    #[arg(long)]
    named: Option<Format>,
}

fn read(bytes: impl AsRef<[u8]>, flags: &str) -> Result<(Vec<Value>, String), String> {
    let args = Command::parse_from(["import"].into_iter().chain(flags.split_whitespace()));
    let (documents, report) = read_all(bytes.as_ref(), args.table.options(None, args.named, args.no_convert, args.id))?;
    Ok((documents.iter().map(|(_, document)| document.value()).collect(), report))
}

/// Returns the values of the column `a` with these cells, and the report.
fn column(cells: &[&str], flags: &str) -> Result<(Value, String), String> {
    let rows: String = cells.iter().map(|cell| format!("x\t{cell}\n")).collect();
    let (documents, report) = read(format!("name\ta\n{rows}"), flags)?;
    Ok((documents.iter().map(|document| document["a"].clone()).collect(), report))
}

/// Writes 20 random rows in one of many ways. Returns the file, and the documents that it stands for.
fn random_table(random: &mut Rng) -> (Vec<u8>, Vec<Value>) {
    const TEXTS: [&str; 8] = ["lamp", "a, b", "a;b", "tab\there", "12\" \"nail\"", "two\nlines", "Köln 🙂", "a|b"];
    let (delimiter, end) = ([",", ";", "\t"][random.usize(..3)], ["\n", "\r\n", "\r"][random.usize(..3)]);
    let (has_comma, quotes_all, date_form, padding) =
        (random.bool(), random.bool(), random.usize(..4), random.usize(..3));
    let line = |cells: &[String]| {
        let cell = |text: &String| match quotes_all || text.contains(['"', '\n']) || text.contains(delimiter) {
            true => format!("\"{}\"", text.replace('"', "\"\"").replace('\n', end)),
            false => text.clone(),
        };
        Vec::from_iter(cells.iter().map(cell)).join(delimiter) + &delimiter.repeat(padding) + end
    };
    let (empty, mut text, mut documents) = (line(&vec![String::new(); 7]), String::new(), Vec::new());
    let titles =
        [String::new(), format!("Stock, March 2024{end}{end}"), format!("Stock{}{end}{empty}", delimiter.repeat(6))];
    text += &titles[random.usize(..3)];
    text += &line(&["_id", "name", "zip", "card", "price.net", "sold", "new"].map(String::from));
    for row in 0..20 {
        let (name, zip, card) =
            (TEXTS[random.usize(..8)], format!("{:05}", row * 999), random.u64(1 << 60..).to_string());
        let (cents, day, month, is_new) = (random.u32(100_000..900_000), 28 - row, random.u8(1..=12), random.bool());
        let price = format!("{},{:03}.{:02}", cents / 100_000, cents / 100 % 1000, cents % 100);
        let price = if has_comma { price.replace(',', " ").replace('.', ",").replace(' ', ".") } else { price };
        let iso = format!("2024-{month:02}-{day:02}");
        let dates = [
            iso.clone(),
            format!("{day}.{month}.2024"),
            format!("{month}/{day}/2024"),
            format!("{day:02}/{month:02}/2024"),
        ];
        let new = if has_comma { is_new.to_string().to_uppercase() } else { is_new.to_string() };
        text += &line(&[row.to_string(), name.into(), zip.clone(), card.clone(), price, dates[date_form].clone(), new]);
        text += ["", "", "", end, &empty][random.usize(..5)];
        let net = if cents % 100 == 0 { json!(cents / 100) } else { json!(f64::from(cents) / 100.0) };
        documents.push(json!({ "_id": row.to_string(), "name": name, "zip": zip, "card": card, "price": { "net": net }, "sold": iso, "new": is_new }));
    }
    let text = if random.bool() { text.trim_end_matches(end) } else { &text };
    let marked = format!("\u{feff}{text}");
    let forms = [text.into(), marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), marked.into_bytes()];
    (forms[random.usize(..3)].clone(), documents)
}

#[test]
fn the_same_rows_give_the_same_documents_however_they_are_saved() {
    for seed in 0..200 {
        let (bytes, documents) = random_table(&mut Rng::with_seed(seed));
        assert_eq!(read(&bytes, "").map(|it| it.0), Ok(documents), "seed {seed}:\n{}", String::from_utf8_lossy(&bytes));
    }
}

#[test]
fn damaged_input_breaks_no_property() {
    let json =
        br#"[{"_id":{"a":1e3},"b":[{"$numberLong":"7"},{"$date":1,"$x":[]}],"c":100000000000000000001},{"$":{}}]"#;
    for seed in 0..400 {
        let mut random = Rng::with_seed(seed);
        let mut bytes = if seed % 2 == 0 { json.to_vec() } else { random_table(&mut random).0 };
        bytes.truncate(400);
        for _ in 0..random.usize(..4) {
            let at = random.usize(..bytes.len());
            bytes[at] = *random.choice(b"\",;\t\r\n .:/-e0{}[\\\xff").expect("not empty");
        }
        read_for_fuzzing(&bytes);
    }
}

#[test]
fn a_column_gets_one_type_and_stays_text_in_doubt() {
    for (cells, flags, values) in [
        (&["12", "-0", "1.5", ".5", "1.5E+3", "−2"][..], "", json!([12, 0, 1.5, 0.5, 1500, -2])),
        (&["1.234", "2,5", "1\u{a0}000"], "", json!([1234, 2.5, 1000])),
        (&["0.30000000000000004", "1e-7", ""], "", json!([0.30000000000000004, 1e-7, null])),
        (&["1.234"], "--decimal comma", json!([1234])),
        (&["007", "9007199254740993", "NA"], "--types a=number --missing NA", json!([7, 9007199254740993u64, null])),
        (&["1", "=\"02\"", "'=1+1", "\" x \""], "--types a=text", json!(["1", "02", "=1+1", " x "])),
        (&["01/02/2024 1:05 PM"], "--types a=date-mdy", json!(["2024-01-02T13:05:00"])),
        (
            &["29-Feb-2024", "March 1, 2024", "2024/3/2 08:00:05"],
            "",
            json!(["2024-02-29", "2024-03-01", "2024-03-02T08:00:05"]),
        ),
        (&["2024-03-01T10:00:00Z"], "", json!(["2024-03-01T10:00:00Z"])),
        (&["[1, {}]"], "--types a=json", json!([[1, {}]])),
        (&["\"Al\" Y"], "--no-quotes", json!(["\"Al\" Y"])),
    ] {
        let (found, report) = column(cells, flags).expect("a table");
        assert_eq!((found, report.contains("stays text")), (values, false), "{report}");
    }
    for (cells, why) in [
        (&["7", "007"][..], "'007' in line 3 has a leading zero"),
        (&["+4930123"], "plus sign"),
        (&["4111111111111111"], "too many digits"),
        (&["0.10000000000000001"], "too many digits"),
        (&["1e-999"], "too many digits"),
        (&["12E3"], "may be a code"),
        (&["12E-3"], "may be a code"),
        (&["6.1.7601"], "may be a code"),
        (&["03.14.2024"], "the month first"),
        (&["1.1", "1.10", "2.0"], "'1.10' in line 3 would become 1.1"),
        (&["555 123 456"], "may be a code"),
        (&["1.234", "12"], "--decimal"),
        (&["192.168.100.200"], "--decimal"),
        (&["1.5", "2,5"], "is no number"),
        (&["1", "2", "n/a"], "'n/a' in line 4"),
        (&["01/02/2024", "03/04/2024"], "date-dmy"),
        (&["13/02/2024", "02/13/2024"], "is no date"),
        (&["13/02/24"], "four digits"),
    ] {
        let (found, report) = column(cells, "").expect("a table");
        assert!(found == json!(cells) && report.contains(why), "{found}: {report}");
    }
}

#[test]
fn headers_and_short_rows_are_understood() {
    for (text, flags, first, told) in [
        ("sep=;\na,b;c\nx,y;z", "", json!({"a,b": "x,y", "c": "z"}), "a,b (text)"),
        (",a,b\n0,x,y\n1,x,y", "", json!({"column1": 0, "a": "x", "b": "y"}), "column1 (number)"),
        ("a,,b\nx,y,z\nx,y,z", "", json!({"a": "x", "column2": "y", "b": "z"}), "column2"),
        (
            "Stock\nDate:,2024-01-01\na,b,c\n1,2,3\n4,5,6",
            "",
            json!({"a": 1, "b": 2, "c": 3}),
            "line 3; skipped above it: 2 rows",
        ),
        ("land, 2020 , \"No.\"\nAT, 1, \"a, b\"", "", json!({"land": "AT", "2020": 1, "No.": "a, b"}), "2020 (number)"),
        ("a,a.b,c\\.d\n1,2,3", "", json!({"a": 1, "a.b": 2, "c.d": 3}), "a.b"),
        ("a;b\n1,234;2,5", "", json!({"a": "1,234", "b": 2.5}), "ambiguous"),
        ("a;b\n1.234;2,5", "", json!({"a": "1.234", "b": 2.5}), "ambiguous"),
        ("a;b\n1.234;1.002,5", "", json!({"a": "1.234", "b": 1002.5}), "ambiguous"),
        ("a;b\n1.234;1,234", "--decimal comma", json!({"a": 1234, "b": 1.234}), "a (number)"),
        ("a;b\nx;2\nSumme;2", "", json!({"a": "x", "b": 2}), "line 3 looks like a sum"),
        ("a;b\nx;2\nTotal;2", "", json!({"a": "x", "b": 2}), "line 3 looks like a sum"),
        ("a;b\nx;2\nTotal;2\nAs of May;", "", json!({"a": "x", "b": 2}), "line 3 looks like a sum"),
        ("07,x", "--columns a,b --id a", json!({"_id": "07", "a": "07", "b": "x"}), "leading zero"),
        ("a,b,c\n\n\"1\n\",2,3\n\n4,5", "", json!({"a": 1, "b": 2, "c": 3}), "1 row, first in line 6"),
        ("name\nSmith, John\nDoe, Jane", "--delimiter tab", json!({"name": "Smith, John"}), "name (text)"),
        ("mail\na@b\nc;d\ne\nf", "", json!({"mail": "a@b"}), "mail (text)"),
    ] {
        let (documents, report) = read(text, flags).expect(text);
        assert!(documents[0] == first && report.contains(told), "{text}: {documents:?}: {report}");
    }
}

#[test]
fn a_mistake_is_refused_with_its_line_and_its_fix() {
    let endless = [b"a,b\n\"", &[b'x'; 1 << 10][..], b"\"", &[b','; 1 << 15]].concat();
    for (text, flags, why) in [
        (&b"a,b\r\n\r\n1,\"x\r\n2,y\r\n"[..], "", "line 3 has a cell that starts with a quote"),
        (b"a\tb\n1\t\"Al\" Y\n", "", "--no-quotes"),
        (b"a,b\n1,2\n1,2\n1,2,3\n", "", "line 4 has more cells"),
        (b"a,b\n1,K\xf6ln\n", "", "line 2 is not UTF-8"),
        (b"a\0,\0b\0\n\0", "", "--encoding utf-16le"),
        (b"size,1,2\n5,x,y\n", "", "--no-header"),
        (b"item,town\nsaw,Graz,x,y\nnail,Linz,z,w\n", "", "--header-line 1 or --header-line 2"),
        (b"Stock\n\nitem,town,,\nsaw,Graz,x,y\nnail,Linz,z,w\n", "", "--header-line 3 or --header-line 4"),
        (b"item name,\nsaw,\nglue,sold\nfile,new\n", "", "--header-line 1 or --header-line 3"),
        (b"a,b;c\nx,y;z\n", "", "',' or ';'"),
        (b"\xc8\xec\xff;\xc4\xee\xec\na;b\n", "--id x", "windows-1251"),
        (b"Stock in March, by branch\nitem,qty,town\na,1,b\n", "", "--header-line 2 if line 1 is a title"),
        (b"a,b\n1,\"say \\\"hi\\\", ok\"\n", "", "--escape"),
        (b"a,b\n1,'x, y'\n", "", "--quote"),
        (b"a;b\n1;2\n", "--delimiter ; --comment ;", "different characters"),
        (b"n\n12345678901234567.89\n", "--types n=number", "the type rounded"),
        (b"n\n1e-999\n", "--types n=number", "becomes 0"),
        (b"_id,a\n=\"7\",x\n7,y\n", "", "both have the id"),
        (b"a,b\nx,y\n", "--types c=text", "no column 'c'"),
        (b"a,b\nx,y\n", "--types a=number", "'x' in line 2"),
        (b"a,b\n100000000000000000001,y\n", "--types a=number", "too large"),
        (b"a,b\n01/02/2024,y\n", "--types a=date", "ambiguous"),
        (b"a,b\n,y\n", "--id a", "line 2 has no value"),
        (b"a,b\n7,x\n8,y\n7,z\n", "--id a", "lines 2 and 4 both have the id '7'"),
        (b"name\nSmith, John\nDoe, Jane\n", "", "--delimiter tab"),
        (&endless, "", "16384 cells"),
    ] {
        let found = read(text, flags).expect_err(why);
        assert!(found.contains(why), "{found}");
    }
}

#[track_caller]
fn check(text: &str, flags: &str, rows: usize, first: Value, told: &str) {
    let (documents, report) = read(text, flags).expect(text);
    assert!(documents.len() == rows && documents[0] == first, "{documents:?}: {report}");
    assert!(if told.is_empty() { report.lines().count() == 1 } else { report.contains(told) }, "{report}");
}

#[test]
fn rows_between_two_plain_quotes_are_shown() {
    let (text, first) = ("name\ttown\nAda\tGraz\nBo\t\"\nCy\t\"\nDi\tLinz\n", json!({"name": "Ada", "town": "Graz"}));
    check(text, "", 3, first.clone(), "look like rows, first in line 3");
    check(text, "--no-quotes", 4, first.clone(), "");
    check("name\ttown\nAda\tGraz\nBo\t\"Bad\nIschl\"\n", "", 2, first, "");
}

#[test]
fn a_rounded_number_in_json_is_shown() {
    check("a\n[0.50000000000000000001]", "--types a=json", 1, json!({"a": [0.5]}), "01' in line 2 is rounded");
}

#[test]
fn dates_of_one_form_do_not_prove_the_order_of_other_dates() {
    check("a\n03-04-2024\n04/13/2024", "", 2, json!({"a": "03-04-2024"}), "'03-04-2024' in line 2 is ambiguous");
    check("a\n03/04/2024\n13.04.2024", "", 2, json!({"a": "03/04/2024"}), "'03/04/2024' in line 2 is ambiguous");
    check("a\n03/04/2024\n13/04/2024", "", 2, json!({"a": "2024-04-03"}), "a (date)");
}

#[test]
fn a_row_that_may_be_lost_to_the_header_is_shown() {
    check("ada,1990\nbob,1985", "", 1, json!({"ada": "bob", "1990": 1985}), "--no-header");
    check("ada,a@x\nbob,b@x", "", 1, json!({"ada": "bob", "a@x": "b@x"}), "--no-header");
    check("#id,name\nx,ada\ny,bob", "--comment #", 1, json!({"x": "y", "ada": "bob"}), "up to '#id,name'");
}

#[test]
fn a_doubtful_column_stays_text_until_the_user_converts_it() {
    for (cells, why, flags, converted) in [
        (&["1.10", "2.3"][..], "'1.10' in line 2 would become 1.1", "--types a=number", json!([1.1, 2.3])),
        (&["1", "1.0"], "'1.0' in line 3 would become 1", "--types a=number", json!([1, 1])),
        (&["10.2020", "11.2020"], "would become 10.202", "--types a=number", json!([10.202, 11.202])),
        (&["2023.09", "2023.10"], "would become 2023.1", "--types a=number", json!([2023.09, 2023.1])),
        (&["1,2", "3,4"], "'1,2' in line 2 may be a list", "--types a=number", json!([1.2, 3.4])),
        (&["1,2", "3,4"], "--decimal comma", "--decimal comma", json!([1.2, 3.4])),
        (&["4.00638E+12", "7"], "long code", "--types a=number", json!([4_006_380_000_000_u64, 7])),
        (&["2E-3"], "may be a code", "--types a=number", json!([0.002])),
        (&["03.04.2024"], "is ambiguous", "--types a=date-dmy", json!(["2024-04-03"])),
        (&["03.04.2024", "03.14.2024"], "month first", "--types a=date", json!(["2024-03-04", "2024-03-14"])),
        (&["2024.1.2"], "may be a code", "--types a=date", json!(["2024-01-02"])),
        (&["16.1.1200"], "may be a code", "--types a=date", json!(["1200-01-16"])),
    ] {
        let (found, report) = column(cells, "").expect("a table");
        assert!(found == json!(cells) && report.contains("a (text)") && report.contains(why), "{found}: {report}");
        assert_eq!(column(cells, flags).expect("a table").0, converted);
    }
}

#[test]
fn other_columns_do_not_prove_a_decimal_mark() {
    check("v;n\n2.5;1.200\n3.1;950", "", 2, json!({"v": 2.5, "n": "1.200"}), "'n' stays text");
    check("v,n\n2.5,1.234", "", 1, json!({"v": 2.5, "n": "1.234"}), "'1.234' in line 2 is ambiguous");
    for table in ["s\tp\n1,2\t2.5", "s|p\n1,2|2.5", "s;p\n1,2;2.5"] {
        check(table, "", 1, json!({"s": "1,2", "p": 2.5}), "'1,2' in line 2 may be a list");
    }
    check("s;p\n1,2;NA\n3;2.5", "", 2, json!({"s": "1,2", "p": "NA"}), "'1,2' in line 2 may be a list");
    check("s;p\n1,2;x", "", 1, json!({"s": 1.2, "p": "x"}), "");
    let first = json!({"ip": "192.168.100.200", "n": 1234.5});
    check("ip;n\n192.168.100.200;1.234,50", "--decimal comma", 1, first, "IP address");
}

#[test]
fn the_report_shows_a_converted_date_as_it_is_stored() {
    check(
        "d\n2024-01-01\n15.03.2024",
        "",
        2,
        json!({"d": "2024-01-01"}),
        r#"'15.03.2024' in line 3 is stored as "2024-03-15""#,
    );
    check("d\n2024-03-01 08:00", "", 1, json!({"d": "2024-03-01T08:00:00"}), r#"is stored as "2024-03-01T08:00:00""#);
    check("d\n2024-03-01\n2024-03-02T08:00:00", "", 2, json!({"d": "2024-03-01"}), "");
}

#[test]
fn values_among_one_word_or_with_a_unit_stay_text_with_a_note() {
    for (cells, why) in [
        (&["NULL", "120", "9", "NULL", "NULL"][..], "'NULL' in line 2 is no number; --missing"),
        (&["-", "-", "15.03.2024"], "'-' in line 2 is no date; --missing"),
        (&["NA", "NA", "true"], "'NA' in line 2 is neither true nor false"),
        (&["NULL", "1/2/24", "NULL"], "stays text"),
        (&["12,50 €", "7,00 €"], "'12,50 €' in line 2 has the unit '€'"),
        (&["$5.00", "-$7.50"], "has the unit '$'"),
        (&["12%", "7%"], "has the unit '%'"),
        (&["NULL", "NULL", "12%"], "'NULL' in line 2 is no number"),
    ] {
        let (found, report) = column(cells, "").expect("a table");
        assert!(found == json!(cells) && report.contains(why), "{found}: {report}");
    }
    for cells in [&["Dune", "Emma", "1984"][..], &["A1", "A2"], &["Room 1", "Room 2"], &["yes", "no"]] {
        let (found, report) = column(cells, "").expect("a table");
        assert!(found == json!(cells) && !report.contains("stays text"), "{found}: {report}");
    }
}

#[test]
fn a_given_type_reads_the_forms_that_a_guess_leaves_alone() {
    for (cells, kind, values) in [
        (
            &["2024-03-01 08:00:00.12", "2024-03-01 09:00"][..],
            "date",
            json!(["2024-03-01T08:00:00.120", "2024-03-01T09:00:00.000"]),
        ),
        (
            &["2024-03-01T01:00:00+02:00", "2024-03-01T07:00:00Z", "2024-03-01 07:00 -0130", "9999-12-31 23:59:59+00"],
            "date",
            json!([
                "2024-02-29T23:00:00.000Z",
                "2024-03-01T07:00:00.000Z",
                "2024-03-01T08:30:00.000Z",
                "9999-12-31T23:59:59.000Z"
            ]),
        ),
        (&["2024-03-01 08:00:00.1234 UTC"], "date", json!(["2024-03-01T08:00:00.123400Z"])),
        (&["1/2/2024 1:05:07.5 PM"], "date-mdy", json!(["2024-01-02T13:05:07.500"])),
        (&["5,00 €", "-1.234,50€"], "number", json!([5, -1234.5])),
        (&["$5.00", "-$7.50", "$-1"], "number", json!([5, -7.5, -1])),
        (&["CHF 5"], "number", json!([5])),
        (&["12%", "0.5 %"], "number", json!([12, 0.5])),
        (&["yes", "No", "t", "F", "1", "0"], "boolean", json!([true, false, true, false, true, false])),
        (&["true", "true", "1"], "boolean", json!([true, true, true])),
    ] {
        assert_eq!(column(cells, &format!("--types a={kind}")).expect(cells[0]).0, values);
        assert_eq!(column(cells, "").expect("a table").0, json!(cells));
    }
    check("a\n12%", "--types a=number", 1, json!({"a": 12}), "has the unit '%', which is not stored");
}

#[test]
fn a_cell_that_a_given_type_cannot_read_is_refused_with_its_cause() {
    for (cells, kind, why) in [
        (&["1/2/24", "3/4/24"][..], "date-mdy", "'1/2/24' in line 2 has a year of two digits"),
        (&["13/2/2024"], "date-mdy", "is no date with the month first"),
        (&["03-04-2024", "04/13/2024"], "date", "is ambiguous"),
        (&["2024-03-01 08:00Z", "2024-03-01 09:00"], "date", "must all have an offset"),
        (&["2024-03-01 09:00-17:00"], "date", "is no date"),
        (&["5 €", "5 $"], "number", "'5 $' in line 3 differs in its unit"),
        (&["300", "5k"], "number", "differs in its unit"),
        (&["(5.00)"], "number", "is no number"),
        (&["5-"], "number", "is no number"),
        (&["<5"], "number", "is no number"),
        (&["yes", "maybe"], "boolean", "'maybe' in line 3 is no boolean"),
    ] {
        let found = column(cells, &format!("--types a={kind}")).expect_err(why);
        assert!(found.contains(why), "{found}");
    }
}

#[test]
fn cells_without_doubt_are_converted() {
    check("price\n2023.10\n2023.90", "", 2, json!({"price": 2023.1}), "");
    check("price\n19.90\n5.00\n19.90", "", 3, json!({"price": 19.9}), "");
    check("n\n.5\n0.5", "", 2, json!({"n": 0.5}), "");
    check("n\n0.10000000000000001", "--types n=number", 1, json!({"n": 0.1}), "");
    check("n\n0.5000000000000000001", "--types n=rounded", 1, json!({"n": 0.5}), "becomes 0.5");
    check("d\n03.04.2024\n31.12.9999", "", 2, json!({"d": "2024-04-03"}), "d (date)");
}

#[test]
fn the_marks_of_spreadsheets_are_removed_and_shown() {
    check("a,b\n'@home','=1", "", 1, json!({"a": "'@home'", "b": "=1"}), "becomes '=1'");
    check("a,b,c\r\n'=1, x ,\"y\r\nz\"", "--no-convert", 1, json!({"a": "'=1", "b": " x ", "c": "y\r\nz"}), "");
}

#[test]
fn a_regular_table_keeps_its_rows() {
    check("item,\nsaw,\nnail,\nglue,sold out\nfile,\ntape,", "", 5, json!({"item": "saw"}), "has no name");
    check("a,b,,\nc,d,x,y\ne,f,z,w", "", 2, json!({"a": "c", "b": "d", "column3": "x", "column4": "y"}), "column3");
    check("item name,\nsaw,\nnail,5\nfile,6", "", 3, json!({"item name": "saw"}), "has no name");
    check("ACME,,\nStaff list,,\na,b,c\nx,y,z", "", 1, json!({"a": "x", "b": "y", "c": "z"}), "2 rows");
    check("Report,\nDate:,2024-01-01\n,\na,b\nx,y", "", 1, json!({"a": "x", "b": "y"}), "2 rows");
    check("Staff list,\nname,town\nAl,Graz", "", 1, json!({"name": "Al", "town": "Graz"}), "from 'Staff list' on");
    check("k\ta,b,c\nx\td,e,f", "--named tsv", 1, json!({"k": "x", "a,b,c": "d,e,f"}), r"'a\,b\,c'");
    check("a, b\nc, d", "--named tsv", 1, json!({"a, b": "c, d"}), "a, b (text)");
    check("a,b\nc,d", "--named tsv", 1, json!({"a": "c", "b": "d"}), "has no tabs");
    check("W, A;P, n\nA, B;1,5", "", 1, json!({"W, A": "A, B", "P, n": 1.5}), "';' is taken");
    let bars = "x\n|a|b|\n|c|d|\n|e|f|\n|g|h|\ny";
    check(&format!("k,t\na,\"{bars}\""), "", 1, json!({"k": "a", "t": bars}), "");
    check(&format!("My notes\nk,t\na,\"{bars}\""), "", 1, json!({"k": "a", "t": bars}), "My notes");
}

#[test]
fn a_title_above_a_table_of_texts_is_skipped() {
    for (title, row) in [
        ("ACME,,,\nContacts,,,", "w,x,y,z"),
        ("ACME Ltd,,,\nAll staff,,,\nIn March,,,\nBy name,,,", "w,x,y,z"),
        ("ACME\nAll staff\nIn March\nBy name", "w,x,y,z"),
        ("Sales report,March,,", "w,x,y,$5.00"),
        ("Report,Staff\nAuthor,HR", "w,x,y,z@example.org"),
        ("Person,,Contact,", "w,x,y,555-0100"),
    ] {
        let text = format!("{title}\na,b,c,d{}", format!("\n{row}").repeat(9));
        check(&text, "", 9, json!({"a": "w", "b": "x", "c": "y", "d": &row[6..]}), "skipped above it");
    }
    check("Table 1,,\na,b,c\nx,1,2\nAll rounded,,", "", 2, json!({"a": "x", "b": 1, "c": 2}), "skipped above it");
    assert!(read("Guests,,\na,b,c\nx,,\ny,,\nz,v,w", "").expect_err("two headers").contains("--header-line 2"));
}

#[test]
fn a_header_that_counts_up_is_not_taken_for_data() {
    for header in ["land,1800,1801,1802", ",0,1,2", "model,36,38,40", "account,202411,202412,202501"] {
        assert!(read(format!("{header}\nx,3,0,5\ny,1,2,2"), "").expect_err(header).contains("--header-line 1"));
    }
    check("1,2\n3,4", "", 2, json!({"column1": 1, "column2": 2}), "there is no header");
}

#[test]
fn the_values_of_instruments_and_databases_keep_their_types() {
    check("n\n470E-6\n4.7E-6", "", 2, json!({"n": 0.00047}), "");
    check("d\n31.12.4712\n01.01.3000", "", 2, json!({"d": "4712-12-31"}), "d (date)");
    check("v\n1.1.4322", "", 1, json!({"v": "1.1.4322"}), "may be a code");
    let rows: String = (0..10).map(|digit| format!("\n2.5;47.07{digit}")).collect();
    check(&format!("t;n{rows}"), "--decimal point", 10, json!({"t": 2.5, "n": 47.07}), "");
}

#[test]
fn equal_and_absent_names_are_numbered() {
    check("a,a,a_2,a\n1,2,3,4", "", 1, json!({"a": 1, "a_3": 2, "a_2": 3, "a_4": 4}), "'a_3' is numbered");
    check(",column1\nx,y", "", 1, json!({"column1_2": "x", "column1": "y"}), "column1_2");
    check("1,Ada\n2,Bo", "", 2, json!({"column1": 1, "column2": "Ada"}), "there is no header");
    check("x\ny,z\nu,v", "--no-header --id column1", 3, json!({"_id": "x", "column1": "x"}), "");
}

#[test]
fn options_take_ordinary_values() {
    check("a,b\n-999,1", "--missing -999,NA", 1, json!({"b": 1}), "");
    check("\"a,b\",-c\n1,2", "--types -c=text,a,b=text", 1, json!({"a,b": "1", "-c": "2"}), "a,b (text)");
    check("1;-9,9", r"--columns a\,b,c --missing -9\,9", 1, json!({"a,b": 1}), "a,b (number)");
    check("a,b\nC:\\temp,x\\", r"--escape \", 1, json!({"a": r"C:\temp", "b": r"x\"}), "stays text, first in line 2");
    assert!(Command::try_parse_from(["import", "--missing", "--no-convert"]).is_err());
}

#[test]
fn any_text_passes_through_quotes_escapes_and_comments() {
    for seed in 0..200 {
        let mut random = Rng::with_seed(seed);
        let quote = if random.bool() { '"' } else { '\'' };
        let (mut text, mut documents) = (format!("# a {quote}remark, b\nk,t\n"), Vec::new());
        for _ in 0..5 {
            let inner =
                String::from_iter((0..6).filter_map(|_| random.choice(['"', '\'', '\\', ',', '#', '\n', ' ', 'ä'])));
            let cell = format!("<{inner}>").replace('\\', r"\\");
            let cell = match random.u8(..3) {
                0 => format!("{quote}{}{quote}", cell.replace(quote, &format!("{quote}{quote}"))),
                1 => format!("{quote}{}{quote}", cell.replace(quote, &format!("\\{quote}"))),
                _ => cell.replace(',', r"\,").replace('\n', "\\\n"),
            };
            text += &format!("\\#,{cell}\n#,{quote}\n");
            documents.push(json!({"k": "#", "t": format!("<{inner}>")}));
        }
        let (found, report) = read(&text, &format!(r"--quote {quote} --escape \ --comment #")).expect(&text);
        assert!(found == documents && report.contains("5 comments"), "seed {seed}: {text}{found:?}{report}");
    }
}

#[test]
fn a_first_row_with_the_codes_of_the_next_rows_gets_a_note() {
    for (first, next, is_noted) in [
        ("2024-01-02T10:00:00+01", "2024-01-03T11:30:00+01", true),
        ("6f9619ff-8b86-d011-b42d-00c04fc964ff", "123e4567-e89b-12d3-a456-426614174000", true),
        ("$5.00", "$17.50", true),
        ("price (2024)", "$17.50", false),
        ("id_2024", "id_4711", false),
    ] {
        for title in ["", "Visits,,\n\n"] {
            let table = format!("{title}{first},login,web\n{next},logout,app\n{next},login,app\n");
            let (_, report) = read(table, "").expect("a table");
            assert_eq!(report.contains("looks like data"), is_noted, "{title}{first}: {report}");
        }
    }
}

#[test]
fn one_note_on_numbers_hides_no_other() {
    let (_, report) = column(&["1.5 kg", "0.12345678901234567890123 kg"], "--types a=rounded").expect("a table");
    assert!(report.contains("the unit 'kg'") && report.contains("'0.1234"), "{report}");
}

#[test]
fn no_row_is_lost_for_a_header_that_is_empty_or_a_comment() {
    let both = vec![serde_json::json!({"a": "saw", "b": "Graz"}), serde_json::json!({"a": "nail", "b": "Linz"})];
    for (header, end) in [("#item,town", "\n"), (",", "\n"), ("#item,town", "\r"), (",", "\r\n")] {
        let table = ["Stock", header, "saw,Graz", "nail,Linz", ""].join(end);
        let (documents, report) = read(table, "--comment # --columns a,b --header-line 2").expect("a table");
        assert_eq!(documents, both, "{header} {end:?}");
        assert!(report.contains("the data begins in line 3"), "{report}");
    }
    let refused = read("#a,b\nsaw,Graz\nnail,Linz\n", "--comment # --header-line 1").expect_err("no header");
    assert!(refused.contains("is a comment"), "{refused}");
    for (first, flags) in [(",", "--header-line 1"), ("", "--header-line 1 --columns a,b")] {
        let (documents, report) = read(format!("{first}\na,b\nsaw,Graz\nnail,Linz\n"), flags).expect("a table");
        assert!(documents == both && report.contains("the header is line 2"), "{report}");
    }
}

#[test]
fn the_id_replaces_no_column() {
    assert!(read("code,_id.x\na,b\n", "--id code").expect_err("two ids").contains("'_id.x'"));
    assert_eq!(read("_id.$oid,name\na,b\n", "--id _id.$oid").expect("one id").0[0]["_id"], "a");
}

#[test]
fn a_long_id_is_refused_by_the_check_of_the_whole_table() {
    let table = |length| format!("a,b\nx,1\n{},2\n", "y".repeat(length));
    assert!(read(table(256), "--id a").is_ok());
    assert!(read(table(257), "--id a").unwrap_err().contains("line 3 has an id of 257 bytes in 'a'"));
}

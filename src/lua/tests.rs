//! The sandbox and its limits. `tests/redis/scripts.py` compares everything else with a real Redis.

use proptest::prelude::*;

use super::*;
use crate::types::time::{WallMs, WallRange};

/// No test depends on the speed of the machine.
const LONG: Duration = Duration::from_secs(3_600);

fn eval_for(source: &str, time: Duration) -> Result<Reply, Reply> {
    let keys = ["key", "second"].map(Bytes::from);
    let first_named = &OnceCell::new();
    let source = source.as_bytes();
    let call = Call { source, key: keys.first(), first_named, keys: &keys, args: &[], is_read_only: false };
    run_for(
        call,
        &mut Slots::One(&mut Slot::new(None, WallRange::exact(WallMs(1_234_567)), 1, 1 << 20)),
        time,
    )
}

fn shown(source: &str) -> String {
    let reply = eval_for(source, LONG).unwrap_or_else(|stop| panic!("{source}: {stop:?}"));
    String::from_utf8_lossy(&reply.to_bytes(Protocol::Resp2)).replace("\r\n", " ")
}

const BIG: &str = "local big = ('1'):rep(1000):rep(1000)";

#[test]
fn a_script_that_exceeds_a_limit_is_stopped() {
    // Lua takes this table to have 2^29 elements.
    let entries: Vec<String> = (0..30).map(|power| format!("[{}] = 1", 1 << power)).collect();
    let sparse = format!("local t = {{{}}}", entries.join(", "));
    let cases = [
        (Stop::Work, "while true do end"),
        (Stop::Work, "local function f() return f() end f()"),
        (Stop::Work, "while true do pcall(function() while true do end end) end"),
        (Stop::Work, "xpcall(function() while true do end end, function() while true do end end)"),
        (Stop::Work, "xpcall(error, function() while true do end end)"),
        (Stop::Work, "pcall(string.rep, 'x', 2 ^ 40)"),
        (Stop::Work, "table.insert({}, -2 ^ 31, 1)"),
        (Stop::Work, &format!("{sparse} table.remove(t, 1)")),
        (Stop::Work, &format!("{sparse} table.sort(t, rawequal)")),
        (Stop::Work, &format!("{BIG} local t = {{}} for i = 1, 7000 do t[i] = big end math.max(unpack(t))")),
        (
            Stop::Work,
            &format!("{BIG} local t = {{}} for i = 1, 7000 do t[i] = big end redis.call(unpack(t))"),
        ),
        (
            Stop::Work,
            &format!("{BIG} redis.call('set', 'key', big) for i = 1, 999 do redis.call('ttl', 'key') end"),
        ),
        (Stop::Work, &format!("{BIG} local t = big for i = 1, 60 do t = {{t, t}} end return t")),
        (Stop::Work, &format!("{BIG} local t = big for i = 1, 60 do t = {{t, t}} end cjson.encode(t)")),
        (
            Stop::Work,
            "local set = '[' .. ('a'):rep(999) .. ']*' return ('a'):rep(99):find(set:rep(20) .. 'b')",
        ),
        (Stop::Work, &format!("{BIG} big:gsub('', ('%0'):rep(9999))")),
        (Stop::Memory, "local s = 'x' while true do s = s .. s end"),
        (Stop::Memory, "pcall(function() local s = 'x' while true do s = s .. s end end)"),
        (Stop::Memory, "xpcall(function() local s = 'x' while true do s = s .. s end end, type)"),
        (Stop::Memory, "xpcall(error, function() local s = 'x' while true do s = s .. s end end)"),
        (
            Stop::Memory,
            &format!(
                "{BIG} redis.call('set', 'key', big) local t = {{}} for i = 1, 20 do t[i] = big .. i end \
            for i = 1, 20 do redis.call('setrange', 'key', 0, i) t[-i] = {{pcall(redis.call, 'get', 'key')}} end"
            ),
        ),
        (Stop::Depth, "local t = {} t[1] = t return t"),
        (Stop::Depth, "local t = {} t.map = {[t] = 1} return t"),
        (Stop::Work, &format!("{BIG} local t = big for i = 1, 15 do t = {{t, t}} end cmsgpack.pack(t)")),
        (Stop::Work, "local t = {} for i = 1, 15 do t = {t, t, t, t, t} end cmsgpack.pack(t)"),
        (Stop::Work, "struct.pack(('x'):rep(2e6))"),
        (Stop::UndeclaredKey("get"), "pcall(redis.pcall, 'get', 'other')"),
        (Stop::OtherKey("get"), "redis.call('get', 'key') redis.call('get', 'second')"),
        (Stop::UndeclaredKey("del"), "redis.call('del', 'key', 'other')"),
    ];
    for (stop, source) in cases {
        assert_eq!(eval_for(source, LONG), Err(stop.reply()), "{source}");
    }
}

#[test]
fn few_slow_instructions_meet_the_deadline() {
    let source = format!("{BIG} for i = 1, 1e5 do pcall(string.upper, big) end");
    assert_eq!(eval_for(&source, Duration::from_millis(20)), Err(Stop::Time.reply()));
}

#[test]
fn a_move_that_rehashes_a_table_at_each_step_meets_the_deadline() {
    let source = "local t = {a = 1, b = 1, c = 1} for i = 1, 2e4 do t[i] = i end table.insert(t, -2e7, 0)";
    assert_eq!(eval_for(source, Duration::from_millis(50)), Err(Stop::Time.reply()));
}

#[test]
fn a_queue_of_thousands_of_items_stays_within_the_limit_of_work() {
    let queue = "local t, n = {}, 0 for i = 1, 2000 do table.insert(t, 1, i) end \
        while #t > 0 do n = n + table.remove(t, 1) end return n";
    assert_eq!(shown(queue), ":2001000 ");
}

#[test]
fn long_moves_have_the_results_of_short_ones() {
    let moved = "local t = {} for i = 1, 3000 do t[i] = i end table.insert(t, 2, 0) \
        return {ok = table.concat({table.remove(t, 1), t[1], t[2], t[3000], #t}, ' ')}";
    assert_eq!(shown(moved), "+1 0 2 3000 3000 ");
}

#[test]
fn dangerous_functions_do_not_exist() {
    let globals = "local names = {} for name in pairs(_G) do names[#names + 1] = name end table.sort(names) \
        return {ok = table.concat(names, ' ') .. ' ' .. type(string.dump)}";
    assert_eq!(
        shown(globals),
        "+ARGV KEYS _G _VERSION assert error getmetatable ipairs math next pairs pcall rawequal rawget rawset \
         redis select setmetatable string table tonumber tostring type unpack xpcall nil "
    );
}

#[test]
fn hostile_scripts_get_an_answer_on_a_small_stack() {
    let nested = "local t = {} for i = 1, 63 do t = {t} end";
    let at_depth = |work: &str| {
        format!(
            "{nested} local function f(n) if n == 0 then return {work} end return select(2, pcall(f, n - 1)) end return f(190)"
        )
    };
    let cases = [
        ("return unpack({}, -2 ^ 31, 2 ^ 31 - 1)", "too many results"),
        ("return unpack({}, 0, 2 ^ 31 - 1)", "too many results"),
        ("return #(''):rep(2 ^ 31 - 1)", ":0"),
        ("return table.concat({}, '', 1, 2 ^ 31 - 1)", "invalid value"),
        ("return string.format('%999999999d', 1)", "invalid format"),
        ("return ('a'):rep(1e5):find(('a?'):rep(1e5))", "pattern too complex"),
        ("local function f() f() end f()", "stack overflow"),
        ("local function f() ('a'):gsub('a', f) end f()", "stack overflow"),
        ("local function f() table.sort({1, 2}, f) end f()", "stack overflow"),
        ("local function f() assert(pcall(f)) end f()", "stack overflow"),
        ("return tostring(setmetatable({}, {__tostring = tostring}))", "stack overflow"),
        ("local t = {} t[1] = t return cjson.encode(t)", "excessive nesting"),
        ("return cjson.decode(('['):rep(1e5))", "too many nested"),
        ("return cmsgpack.unpack(('\\145'):rep(1e5))", "too many nested"),
        ("return cmsgpack.unpack('\\221\\255\\255\\255\\255')", "Missing bytes"),
        ("return cmsgpack.unpack(('\\144'):rep(1e4))", "too many results"),
        ("return struct.unpack(('c'):rep(1e4), ('a'):rep(1e4))", "too many results"),
        ("return struct.unpack('!8d', 'a', -1)", "too short"),
        ("return struct.pack('c2147483647', 'a')", "too short"),
        ("local t = {} for i = 1, 7800 do t[i] = {} end return cmsgpack.pack(unpack(t))", "at most"),
        (&at_depth("#cmsgpack.unpack(('\\145'):rep(63) .. '\\144')"), ":1"),
        (&at_depth("#cjson.encode(cjson.decode(cjson.encode(t)))"), ":128"),
        (&at_depth("('a'):rep(80):find(('a?'):rep(80))"), ":1"),
        ("getmetatable('').__tostring = redis.call", "attempt to index"),
        ("error(setmetatable({}, {__index = function() while true do end end}))", "unknown error"),
        ("return setmetatable({}, {__index = function() while true do end end})", "*0"),
        (&format!("return {}", "(".repeat(9_999)), "too many syntax levels"),
        (&format!("return [{}[", "=".repeat(MAX_SOURCE_BYTES)), "the limit is 65536"),
        ("\x1bLuaQ", "binary chunk"),
        ("#!lua\n\x1bLuaQ", "Error compiling"),
    ];
    std::thread::scope(|scope| {
        let test = || {
            for (source, expected) in cases {
                let reply = shown(source);
                assert!(reply.contains(expected), "{source:.200}: {reply:.200}");
            }
        };
        std::thread::Builder::new().stack_size(1 << 20).spawn_scoped(scope, test).unwrap();
    });
}

#[test]
fn nothing_passes_from_one_script_to_the_next() {
    assert_eq!(shown("rawset(_G, 'x', 1) string.len = nil redis.call = nil return x"), ":1 ");
    assert_eq!(
        shown("return {rawget(_G, 'x') or 0, ('ab'):len(), redis.call('time')}"),
        "*3 :0 :2 *2 $4 1234 $6 567000 "
    );
}

#[test]
fn usual_patterns_work_on_long_texts() {
    assert_eq!(shown("return #(' ' .. ('a b'):rep(1e4) .. ' '):match('^%s*(.-)%s*$')"), ":30000 ");
    assert_eq!(
        shown("local n = 0 for _ in ('word,'):rep(1e4):gmatch('[^,]+') do n = n + 1 end return n"),
        ":10000 "
    );
}

#[test]
fn an_error_of_the_script_is_never_taken_for_a_stop_at_a_second_key() {
    let stop = Stop::OtherKey("get").reply().to_bytes(Protocol::Resp2);
    assert!(is_stop_at_second_key(&stop));
    let text = String::from_utf8_lossy(&stop[1..]);
    let imitation = shown(&format!("return {{err = '{}'}}", text.trim_end()));
    assert!(imitation.starts_with("-ERR CROSSSLOT"), "{imitation}");
}

#[test]
fn a_command_that_scripts_lack_is_named() {
    for name in ["PFADD", "SUBSCRIBE", "KEYS", "JSON.GET"] {
        let reply = shown(&format!("return redis.call('{}', KEYS[1])", name.to_lowercase()));
        assert!(reply.starts_with(&format!("-ERR {name} is not supported: ")), "{reply}");
    }
}

#[test]
fn a_script_runs_on_the_first_key_that_it_uses_and_sees_its_keys_as_declared() {
    for flags in ["", "#!lua\n"] {
        let source =
            format!("{flags}redis.call('set', KEYS[2], table.concat(KEYS))\nerror(redis.call('get', 'b'))");
        let keys = ["a", "b"].map(Bytes::from).into();
        let mut script = Script {
            source: Source::Text(source.clone().into()),
            keys,
            args: Vec::new(),
            is_read_only: false,
        };
        let key = first_key(&script, WallRange::exact(WallMs(0)), &mut Duration::default()).unwrap();
        pin(&mut script, &key);
        assert_eq!(script.keys[0], "b");
        let mut slot = Slot::new(None, WallRange::exact(WallMs(0)), 0, 99);
        let reply = run(&script, &mut Slots::One(&mut slot), &mut Duration::default());
        let (line, hash) = (source.lines().count(), sha1_hex(source.as_bytes()));
        let text = format!("ERR user_script:{line}: ab script: {hash}, on @user_script:{line}.");
        assert_eq!(reply, Ok(Reply::error(text)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn patterns_match_as_in_lua(
        text in "[ab1 ()]{0,8}",
        pattern in r"\^?((a|b|\.|%d|%S|\[a-b\]|\[\^a%s\]|\[\]a\])[*+?-]?|\(\.[*?-]\)|\(\)|%b\(\)|%f\[%w\]|%1|[]\[()%^]){0,4}\$?",
        position in -9..9,
    ) {
        let source = format!(
            "local s, p, out = '{text}', '{pattern}', '' \
             local function add(is_ok, ...) out = out .. '|' .. (is_ok and table.concat({{...}}, ',') or 'error') end \
             add(pcall(string.find, s, p, {position})) add(pcall(string.match, s, p)) \
             add(pcall(function() for a, b in s:gmatch(p) do add(true, a, b) end end)) \
             if not out:find('error') then \
               add(pcall(string.gsub, s, p, '<%0%1%%>')) add(pcall(string.gsub, s, p, {{a = 1}}, 2)) \
             end return out"
        );
        let expected: String = Lua::new().load(&source).eval().unwrap();
        prop_assert_eq!(eval_for(&source, LONG), Ok(Reply::Bulk(expected.into())));
    }

    #[test]
    fn any_bytes_and_formats_are_unpacked_or_refused(
        bytes in proptest::collection::vec(prop_oneof![0..3_u8, 0x80..0xe1_u8], 0..12),
        format in "([<>! xbBhHlLTiIfdcs][0-9]{0,2}){0,4}",
        offset in -1..4,
    ) {
        let bytes: String = bytes.iter().map(|byte| format!("\\{byte}")).collect();
        let source = format!(
            "pcall(cmsgpack.unpack_limit, '{bytes}', 9, {offset}) pcall(struct.unpack, '{format}', '{bytes}', {offset}) \
             local is_fixed, size = pcall(struct.size, '{format}') local text = ('1'):rep(99) \
             return not is_fixed or size == #struct.pack('{format}', text, text, text, text)"
        );
        prop_assert_eq!(shown(&source), ":1 ");
    }

    #[test]
    fn any_text_is_refused_as_json_or_can_be_written_again(text in r#"([\[\]{},:" 1e.-]|null|"a"|\\u|d83d|de00|\\){0,12}"#) {
        let source = format!(
            "local is_ok, value = pcall(cjson.decode, [==[{text} ]==]) if not is_ok then return 1 end \
             local is_ok, text = pcall(cjson.encode, value) \
             return not is_ok and text:find('NaN or Inf') ~= nil or cjson.encode(cjson.decode(text)) == text"
        );
        prop_assert_eq!(shown(&source), ":1 ");
    }
}

//! A script or a library of functions. The bytes after the first zero are its argument.
//!
//! The fuzzer sees the coverage of the Rust code. Lua's C code is checked only for crashes and
//! timeouts.

use crate::replicas::Replicas;
use crate::repository::{self, NUMBERS};
use quorate_resp::split_inline;

pub(crate) fn run(input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == 0);
    let text = parts.next().unwrap_or_default();
    let argument = parts.next().unwrap_or_default();
    let mut replicas = Replicas::new();
    if text.starts_with(b"#!lua name") {
        replicas.call(&[b"FUNCTION", b"LOAD", text]);
        replicas.call(&[b"FCALL", b"f", b"1", b"key", argument]);
    } else {
        replicas.call(&[b"EVAL", text, b"1", b"key", argument]);
    }
    replicas.check();
}

const SCRIPTS: [&[u8]; 14] = [
    b"return cjson.encode(cjson.decode(ARGV[1]))\0{\"a\":[1,-2.5e3,0x1f,null,true,\"\\u00e4\\ud83d\\ude00\\n\"]}",
    b"return cmsgpack.pack(cmsgpack.unpack(ARGV[1]))\0\x82\xa1a\x93\x01\xcd\x01\x02\xc3\xa1b\xca\x3f\x80\x01\x01",
    b"return {cmsgpack.unpack_limit(ARGV[1], 2, 1)}\0\x01\x02\xd9\x01a\x03",
    b"return {struct.unpack(ARGV[1], struct.pack(ARGV[1], 1, 2, 3, 4, 'ab', 'cd'))}\0>!4bi3dHc2s",
    b"return {struct.size(ARGV[1]), struct.unpack(ARGV[1], '\\2abcdefghijk', 1)}\0Bc1xI2",
    b"return {('one (two) 3'):find(ARGV[1], 1), ('aa b'):match(ARGV[1], -4)}\0^(%a+)%s-%b()()[^%d-x]?%f[%w]",
    b"return {('abc abc'):gsub(ARGV[1], '%1%0', 5), ('abc'):gsub(ARGV[1], string.upper)}\0(a)(.-)%1*",
    b"for a, b in ('k=v, l=w'):gmatch(ARGV[1]) do redis.call('HSET', KEYS[1], a, b) end\0(%w+)=(%w+)",
    b"return string.format(ARGV[1], 1, 2.5, 'a', 'b', 65)\0%5d %-9.3f %q %.1s %c",
    b"local t = {3, 1, 2} table.insert(t, 1, 5) table.sort(t) table.remove(t, 2) return table.concat(t, ',', 1, 2)",
    b"return {bit.tohex(bit.lshift(1, 31), -4), select(-1, unpack({1, 2}, 1, 2)), math.random(1, 5), ('a'):rep(3)}",
    b"local c = coroutine.wrap(function(a) error({err = coroutine.yield(a)}, 2) end) c(1) return {pcall(c, 'E x')}",
    b"redis.setresp(3) return {map = {[{double = 1}] = {set = {a = 1}}}, loadstring(ARGV[1])()}\0return 1 .. [[a]]",
    b"#!lua name=a\nredis.register_function{function_name = 'f', flags = {'no-writes'}, \
      callback = function(keys, arguments) return redis.pcall('GET', keys[1]) end}",
];

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let lines = repository::redis_commands("scripts").concat();
    let scripts = lines.iter().filter(|line| line.starts_with("EVAL "));
    let scripts = scripts.filter_map(|line| Some(split_inline(line.as_bytes())?.get(1)?.to_vec()));
    SCRIPTS.map(<[u8]>::to_vec).into_iter().chain(scripts).collect()
}

pub(crate) fn words() -> Vec<String> {
    let words = "function(...) end local while for do if then return repeat until and or not nil true ... .. {} [[ ]] \
        0/0 1/0 2^31 -2^31 2^53 ARGV[1] KEYS _G unpack( select( next( pairs( ipairs( pcall( xpcall( error( assert( \
        tostring( tonumber( setmetatable( getmetatable( rawget( rawset( rawequal( load( loadstring( collectgarbage( \
        __index __newindex __call __concat __tostring __lt __eq __mode table.insert( table.remove( table.concat( \
        table.sort( table.maxn( table.foreach( table.foreachi( :rep( :byte( :sub( :format( :gsub( :gmatch( :find( \
        :reverse( string.char( string.dump( math.ldexp( math.random( coroutine.create( coroutine.resume( \
        coroutine.yield( cjson.null cjson.encode_sparse_array( cjson.encode_number_precision( redis.call( \
        redis.pcall( redis.error_reply( redis.status_reply( redis.sha1hex( redis.log( redis.acl_check_cmd(";
    repository::words(&format!("{words} {NUMBERS}"))
}

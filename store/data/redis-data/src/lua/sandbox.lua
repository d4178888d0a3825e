-- Prepares the globals of scripts, and returns the table that scripts see as `_G`.
--
-- Scripts must not change what other scripts see. So they get empty tables whose metatables look up the content and
-- refuse changes. The functions that could go past a metatable are replaced.
--
-- Nothing can interrupt Lua's C code, and it truncates numbers to 32 bits. So scripts call a C function directly only if
-- it accepts any number, and its time is at most proportional to the heap. A test in `interpreter.rs` lists all of them.

local library, patterns, native = ...
local spend = native.spend
local READONLY = "Attempt to modify a readonly table"

local globals = _G
local byte, find, sub, concat, floor = string.byte, string.find, string.sub, table.concat, math.floor
local error, select, setmetatable, type, unpack = error, select, setmetatable, type, unpack
local getmetatable, gcinfo, load, tonumber, tostring = getmetatable, gcinfo, load, tonumber, tostring
local pcall, xpcall, rawget, rawset, loadstring, collectgarbage = pcall, xpcall, rawget, rawset, loadstring, collectgarbage

for _, name in ipairs { "dofile", "getfenv", "loadfile", "newproxy", "print", "setfenv" } do
    globals[name] = nil
end
for name, content in pairs(library) do
    globals[name] = content
end

-- The tables that scripts cannot change. Each load of a library adds one, so they must not be kept alive here.
local sealed = setmetatable({}, { __mode = "k" })

local function refuse()
    error(READONLY, 2)
end

local function seal(content)
    local view = setmetatable({}, { __index = content, __newindex = refuse, __metatable = false })
    sealed[view] = true
    return view
end

-- The errors of Rust functions, each with a reservation for the memory that it has outside of the heap.
local reservations = setmetatable({}, { __mode = "k" })

-- What scripts see of an error. Whatever catches an error must call this.
local function visible(failure)
    local value, reservation = native.visible(failure)
    if reservation then
        reservations[failure] = reservation
    end
    return value
end

-- Lua's `pcall` and `xpcall` cannot return many results, so they get a single table.
local function pack(...)
    return { count = select("#", ...), ... }
end

local function call(run, ...)
    return pack(run(...))
end

-- A text that a function of Lua raised has a position only if a script called the function.
local function without_sandbox(text)
    return (patterns.gsub(text, "^sandbox:%d+: ", ""))
end

-- As in Redis 7, the error of a command is a table, but `pcall` returns its text.
function globals.pcall(...)
    local is_done, results = pcall(call, ...)
    if is_done then
        return true, unpack(results, 1, results.count)
    end
    local failure = visible(results)
    if type(failure) == "table" and (type(failure.err) == "string" or type(failure.err) == "number") then
        return false, failure.err
    elseif type(failure) == "string" then
        return false, without_sandbox(failure)
    end
    return false, failure
end

function globals.xpcall(run, handle)
    local is_done, results = xpcall(function()
        return pack(run())
    end, function(failure)
        -- When the budget stops a script, Lua counts no instructions until the error is handled.
        if not pcall(spend, 0) then
            return
        end
        return pack(handle(visible(failure)))
    end)
    if type(results) ~= "table" then
        return is_done, visible(results)
    end
    return is_done, unpack(results, 1, results.count)
end

local create, wrap, resume = coroutine.create, coroutine.wrap, coroutine.resume

-- A coroutine counts its own instructions, and the budget gets them in portions of this size.
local PORTION = 256

function coroutine.create(run)
    spend(PORTION)
    local thread = create(run)
    return thread
end

function coroutine.wrap(run)
    spend(PORTION)
    local continue = wrap(run)
    return continue
end

local function settle_thread(is_done, ...)
    if is_done then
        return true, ...
    end
    return false, visible((...))
end

function coroutine.resume(...)
    return settle_thread(resume(...))
end

function globals.rawset(target, key, value)
    if sealed[target] then
        error(READONLY, 0)
    end
    return rawset(target, key, value)
end

-- Sealed tables have none.
function globals.getmetatable(target)
    return getmetatable(target) or nil
end

function globals.setmetatable(target, metatable)
    if sealed[target] then
        error(READONLY, 0)
    end
    return setmetatable(target, metatable)
end

local insert, remove, sort, foreach, foreachi = table.insert, table.remove, table.sort, table.foreach, table.foreachi
local MANY, LONG = 256, 1024
-- The maximum number of values on Lua's stack.
local RESULTS_MAX = 8000
-- More elements than fit into the heap. Only a table with gaps has positions that are further apart.
local MOVED_MAX = 2 ^ 23
-- C adds 1 to a position, and subtracts 1 from it.
local POSITION_MAX = 2 ^ 31 - 2

local function refuse_position(place, name)
    error("bad argument #" .. place .. " to '" .. name .. "' (position out of bounds)", 4)
end

-- Checks the argument at `place` of the function `name`. C refuses what is not a number.
local function check_position(value, place, name)
    local number = tonumber(value)
    if number and not (number >= -POSITION_MAX and number <= POSITION_MAX) then
        refuse_position(place, name)
    end
end

-- Counts the elements from `position` on, which the function `name` moves.
local function move(list, position, name)
    local number = tonumber(position)
    local moved = number and type(list) == "table" and #list - number or 0
    if moved > MOVED_MAX then
        refuse_position(2, name)
    elseif moved > MANY then
        spend(moved)
    end
end

function globals.unpack(...)
    local list, first, last = ...
    if (first or last) and type(list) == "table" then
        if (tonumber(last) or #list) - (tonumber(first) or 1) >= RESULTS_MAX then
            error("too many results to unpack", 2)
        end
        check_position(first, 2, "unpack")
        check_position(last, 3, "unpack")
    end
    return unpack(...)
end

-- `insert` does not see the metatable of a sealed table. The others change only elements that are there.
function table.insert(...)
    local list, position = ...
    if sealed[list] then
        error(READONLY, 0)
    elseif select("#", ...) > 2 then
        check_position(position, 2, "insert")
        move(list, position, "insert")
    end
    insert(...)
end

function table.remove(...)
    local list, position = ...
    if position then
        check_position(position, 2, "remove")
        if (tonumber(position) or 0) >= 1 then
            move(list, position, "remove")
        end
    end
    return (remove(...))
end

function table.concat(...)
    local _, _, first, last = ...
    if first or last then
        check_position(first, 3, "concat")
        check_position(last, 4, "concat")
    end
    local text = concat(...)
    if #text > LONG then
        spend(#text / 4)
    end
    return text
end

-- A callback for a loop in C. If `run` is a C function too, the loop would not execute any instruction.
local function counted(run)
    if type(run) ~= "function" then
        return run
    end
    return function(first, second)
        return run(first, second)
    end
end

function table.foreach(list, run)
    return foreach(list, counted(run))
end

function table.foreachi(list, run)
    return foreachi(list, counted(run))
end

-- Whether C sorts a list quickly, even in the order for which its quicksort needs quadratic time.
local function is_quick_to_sort(list)
    if #list > MANY then
        return false
    end
    for position = 1, #list do
        local value = rawget(list, position)
        local kind = type(value)
        if kind ~= "number" and (kind ~= "string" or #value > LONG) then
            return false
        end
    end
    return true
end

local function is_less(a, b)
    return a < b
end

function table.sort(list, compare)
    if compare ~= nil then
        compare = counted(compare)
    elseif type(list) == "table" and not is_quick_to_sort(list) then
        compare = is_less
    end
    sort(list, compare)
end

-- Compiles a long text in chunks, so that the budget can stop the compiler.
local function compile_in_chunks(text, name)
    -- The compiler reads the name up to a zero byte. The collector would free that string if nothing here referred to
    -- it (CVE-2025-49844).
    name = sub(name, 1, (find(name, "\0", 1, true) or 0) - 1)
    local last = 0
    return load(function()
        spend(LONG)
        last = last + LONG
        return sub(text, last - LONG + 1, last)
    end, name)
end

local function settle_compiled(compiled, failure)
    if compiled then
        return compiled
    end
    return nil, visible(failure)
end

-- Only text is loaded: the interpreter does not check compiled code.
local function compile(text, name)
    if type(text) ~= "string" or (name ~= nil and type(name) ~= "string" and type(name) ~= "number") then
        return settle_compiled(loadstring(text, name))
    elseif byte(text, 1) == 27 then
        return nil, "[string \"" .. byte(text, 1) .. "\"]:1: unexpected symbol near 'char(27)'"
    end
    spend(#text)
    if #text <= native.SHORT_SOURCE_LEN_BYTES then
        return settle_compiled(loadstring(text, name))
    end
    return settle_compiled(compile_in_chunks(text, name or text))
end

function globals.loadstring(text, name)
    local refusal = type(text) == "string" and native.check_source(text)
    if refusal then
        return nil, refusal
    end
    return compile(text, name)
end

local load_text = globals.loadstring

function globals.load(read, name)
    local chunks = {}
    repeat
        local chunk = read()
        chunks[#chunks + 1] = chunk
    until chunk == nil or chunk == ""
    return load_text(concat(chunks), name or "=(load)")
end

-- Turning the collector off would concern all scripts. A collection takes about a step for every 32 bytes.
function globals.collectgarbage(option, size)
    if option == "count" then
        return collectgarbage(option)
    elseif option == "step" and (size == nil or size == 0) then
        spend(PORTION)
        return collectgarbage(option)
    elseif option == nil or option == "collect" or option == "step" then
        spend(gcinfo() * 32)
        collectgarbage()
        return option == "step" or 0
    end
    return 0
end

function math.random(low, high)
    if low == nil then
        return native.uniform()
    end
    if high == nil then
        low, high = 1, low
    end
    if low > high then
        error("bad argument #" .. (low == 1 and 1 or 2) .. " to 'random' (interval is empty)", 2)
    end
    return floor(native.uniform() * (high - low + 1)) + low
end

function math.randomseed(number)
    native.seed(number)
end

for _, name in ipairs { "find", "lower", "match", "rep", "reverse", "upper" } do
    string[name] = patterns[name]
end

local search = patterns.search

function string.gmatch(text, pattern)
    text, pattern = patterns.gmatch(text, pattern)
    local position = 1
    local function step(first, last, ...)
        if first == nil then
            position = #text + 2
            return nil
        end
        position = last < first and first + 1 or last + 1
        if select("#", ...) == 0 then
            return sub(text, first, last)
        end
        return ...
    end
    return function()
        if position > #text + 1 then
            return nil
        end
        return step(search(text, pattern, position, false))
    end
end
string.gfind = string.gmatch

-- What `replacement`, a table or a function, has for a match.
local function replace(replacement, whole, ...)
    local value
    if type(replacement) == "function" then
        if select("#", ...) == 0 then
            value = replacement(whole)
        else
            value = replacement(...)
        end
    elseif select("#", ...) == 0 then
        value = replacement[whole]
    else
        value = replacement[(...)]
    end
    if not value then
        return whole
    elseif type(value) ~= "string" and type(value) ~= "number" then
        error("invalid replacement value (a " .. type(value) .. ")", 4)
    end
    return value
end

function string.gsub(text, pattern, replacement, max)
    local kind = type(replacement)
    if kind ~= "table" and kind ~= "function" then
        if kind ~= "string" and kind ~= "number" then
            error("bad argument #3 to 'gsub' (string/function/table expected)", 2)
        end
        return patterns.gsub(text, pattern, replacement, max)
    end
    text, pattern = patterns.gmatch(text, pattern)
    local is_anchored = byte(pattern, 1) == 94
    local chunks, position, count = {}, 1, 0
    local function step(first, last, ...)
        if first == nil then
            return false
        end
        count = count + 1
        chunks[#chunks + 1] = sub(text, position, first - 1)
        chunks[#chunks + 1] = replace(replacement, sub(text, first, last), ...)
        position = last + 1
        if last < first then
            chunks[#chunks + 1] = sub(text, first, first)
            position = first + 1
        end
        return position <= #text + 1 and not is_anchored
    end
    while count < (max or #text + 1) and step(search(text, pattern, position, true)) do
    end
    chunks[#chunks + 1] = sub(text, position)
    return concat(chunks), count
end

getmetatable("").__metatable = seal { __index = seal(string) }
for _, name in ipairs { "coroutine", "math", "string", "table" } do
    globals[name] = seal(globals[name])
end
for name in pairs(library) do
    globals[name] = seal(globals[name])
end

-- Valkey's name for it.
globals.server = globals.redis

local view = setmetatable({}, { __index = globals, __newindex = refuse, __metatable = seal {} })
sealed[view] = true
globals._G = view
setmetatable(globals, {
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
})

-- A table that scripts can only read, and whose content can change.
local function window(content)
    return setmetatable({}, {
        __index = function(_, name)
            local value = rawget(content(), name)
            if value == nil then
                error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
            end
            return value
        end,
        __newindex = refuse,
        __metatable = false,
    })
end

-- The globals of a library of functions. While it is loaded, it can only register them, with the content of `loading`.
local loading = nil
local library_globals = window(function()
    return loading or globals
end)
sealed[library_globals] = true

local function begin_loading(content)
    local redis = window(function()
        return content
    end)
    sealed[redis] = true
    loading = { redis = redis, server = redis }
end

local function end_loading()
    loading = nil
end

local function bind(run, keys, arguments)
    return function()
        return run(keys, arguments)
    end
end

-- Handles the errors that a script does not catch.
local function locate(failure)
    return (native.locate(visible(failure)))
end

return view, {
    globals = library_globals,
    begin_loading = begin_loading,
    end_loading = end_loading,
    bind = bind,
    compile = compile,
    locate = locate,
}

-- Prepares the globals of scripts, and returns the table that scripts see as `_G`.
--
-- Scripts must not change what other scripts see. So they get empty tables whose metatables look up the content and
-- refuse changes. The functions that could go past a metatable are replaced.

local library, patterns, native = ...
local visible, spend = native.visible, native.spend
local READONLY = "Attempt to modify a readonly table"

local globals = _G
local byte, sub, concat, floor = string.byte, string.sub, table.concat, math.floor
local error, select, setmetatable, type, unpack = error, select, setmetatable, type, unpack
local getmetatable, tonumber, tostring = getmetatable, tonumber, tostring
local pcall, xpcall, rawget, rawset, loadstring, collectgarbage = pcall, xpcall, rawget, rawset, loadstring, collectgarbage

for _, name in ipairs { "dofile", "getfenv", "loadfile", "newproxy", "print", "setfenv" } do
    globals[name] = nil
end
for name, content in pairs(library) do
    globals[name] = content
end

-- The tables that scripts cannot change.
local sealed = {}

local function refuse()
    error(READONLY, 2)
end

local function seal(content)
    local view = setmetatable({}, { __index = content, __newindex = refuse, __metatable = false })
    sealed[view] = true
    return view
end

-- Lua's `pcall` and `xpcall` have no room for many results, so they get a single table.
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
        return is_done, results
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

-- Lua's functions for lists run for a long time if many elements are moved, or long texts are compared.
local insert, remove, sort = table.insert, table.remove, table.sort
local MANY, LONG = 256, 1024

local function move(list, place)
    local moved = type(list) == "table" and #list - (tonumber(place) or 0) or 0
    if moved > MANY then
        spend(moved / 4)
    end
end

-- `insert` does not see the metatable of a sealed table. The others change only elements that are there.
function table.insert(...)
    local list, place = ...
    if sealed[list] then
        error(READONLY, 0)
    elseif select("#", ...) > 2 then
        move(list, place)
    end
    insert(...)
end

function table.remove(...)
    local list, place = ...
    if place then
        move(list, place)
    end
    return (remove(...))
end

local function has_long_text(list)
    for place = 1, type(list) == "table" and #list or 0 do
        local value = rawget(list, place)
        if type(value) == "string" and #value > LONG then
            return true
        end
    end
    return false
end

local function is_less(a, b)
    return a < b
end

function table.sort(list, compare)
    if compare == nil and has_long_text(list) then
        compare = is_less
    end
    sort(list, compare)
end

-- Only text is loaded: the interpreter does not check compiled code.
function globals.loadstring(text, name)
    if type(text) == "string" and byte(text, 1) == 27 then
        return nil, "[string \"" .. byte(text, 1) .. "\"]:1: unexpected symbol near 'char(27)'"
    end
    local refusal = type(text) == "string" and native.check_source(text)
    if refusal then
        return nil, refusal
    end
    return loadstring(text, name)
end

local load_text = globals.loadstring

function globals.load(read, name)
    local pieces = {}
    repeat
        local piece = read()
        pieces[#pieces + 1] = piece
    until piece == nil or piece == ""
    return load_text(concat(pieces), name or "=(load)")
end

-- Turning the collector off would concern all scripts.
function globals.collectgarbage(option, ...)
    if option == nil or option == "collect" or option == "count" or option == "step" then
        spend(PORTION)
        return collectgarbage(option, ...)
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

string.find, string.match, string.rep = patterns.find, patterns.match, patterns.rep

function string.gmatch(text, pattern)
    local search, position = patterns.gmatch(text, pattern), 1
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
        return step(search(position))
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
    local search, is_anchored = patterns.gmatch(text, pattern, true), byte(pattern, 1) == 94
    text = tostring(text)
    local pieces, position, count = {}, 1, 0
    local function step(first, last, ...)
        if first == nil then
            return false
        end
        count = count + 1
        pieces[#pieces + 1] = sub(text, position, first - 1)
        pieces[#pieces + 1] = replace(replacement, sub(text, first, last), ...)
        position = last + 1
        if last < first then
            pieces[#pieces + 1] = sub(text, first, first)
            position = first + 1
        end
        return position <= #text + 1 and not is_anchored
    end
    while count < (max or #text + 1) and step(search(position)) do
    end
    pieces[#pieces + 1] = sub(text, position)
    return concat(pieces), count
end

getmetatable("").__metatable = seal { __index = seal(string) }
for _, name in ipairs { "coroutine", "math", "string", "table" } do
    globals[name] = seal(globals[name])
end
for name in pairs(library) do
    globals[name] = seal(globals[name])
end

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
    loading = { redis = redis }
end

local function end_loading()
    loading = nil
end

local function bind(run, keys, arguments)
    return function()
        return run(keys, arguments)
    end
end

return view, { globals = library_globals, begin_loading = begin_loading, end_loading = end_loading, bind = bind }

-- `caught` turns an error into the value that a script sees, and raises another one when the time is
-- over. `open` makes a library. The result is a function that runs a script.
local caught, open = ...
local error, rawget, select, tostring, type, unpack = error, rawget, select, tostring, type, unpack
local native_pcall, native_sort = pcall, table.sort

-- Lua's `pcall` gets one result only: it doesn't check for room on the stack after many.
local function pack(...) return {n = select('#', ...), ...} end
local function call(f, ...) return pack(f(...)) end

function pcall(f, ...)
    local ok, result = native_pcall(call, f, ...)
    if ok then return true, unpack(result, 1, result.n) end
    result = caught(result)
    -- As in Redis, the error of a command is its text here.
    if type(result) == 'table' and type(rawget(result, 'err')) == 'string' then
        result = result.err
    end
    return false, result
end

-- The handler runs after the stack has unwound: Lua calls no hook in one that it runs itself for the
-- hook's error.
function xpcall(f, handler)
    local ok, result = native_pcall(call, f)
    if ok then return true, unpack(result, 1, result.n) end
    ok, result = native_pcall(call, handler, caught(result))
    if ok then return false, result[1] end
    return false, caught(result)
end

-- A comparison in Lua lets the hook see the time.
local function less(a, b) return a < b end
function table.sort(list, order)
    if order == nil then return native_sort(list, less) end
    return native_sort(list, type(order) == 'function' and function(a, b) return (order(a, b)) end or order)
end

-- Misspelt names are errors, as in Redis, and so are values that a script keeps by mistake.
local libraries = {}
setmetatable(_G, {
    __index = function(_, name)
        local library = libraries[name] or type(name) == 'string' and open(name)
        if not library then
            error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
        end
        libraries[name] = library
        return library
    end,
    __newindex = function() error('Attempt to modify a readonly table', 2) end,
    __metatable = false,
})

local function first(script, ...) return (script(...)) end
return function(...) return native_pcall(first, ...) end

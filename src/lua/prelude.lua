-- Makes a new interpreter safe for a script, and returns the function that runs the script.
--
-- A script can change all global tables. So this file calls only what it holds in locals, and no methods of strings.

local rust, note_line = ...
local caught, spend, search, random, band = rust.caught, rust.spend, rust.search, rust.random, rust.band
local error, next, rawget, select, tonumber, tostring, type = error, next, rawget, select, tonumber, tostring, type
local string, table, math, floor, sub, concat = string, table, math, math.floor, string.sub, table.concat
-- Lua's errors name a function by the field through which it was called.
local c = {
  pcall = pcall, xpcall = xpcall, unpack = unpack, gsub = string.gsub, rep = string.rep, format = string.format,
  char = string.char, max = math.max, min = math.min, insert = table.insert, remove = table.remove, sort = table.sort,
}

load, loadstring, dofile, loadfile, collectgarbage, gcinfo, newproxy, getfenv, setfenv, print, coroutine = nil
string.dump, string.gfind, table.foreach, table.foreachi = nil
-- `mlua` would call a `__tostring` of strings when Lua fails inside a Rust function, which must not be entered twice.
getmetatable("").__metatable = false

-- C would wrap a larger number around.
local function integer(value, default)
  local number = tonumber(value == nil and default or value)
  if not number or number ~= number then error("bad argument (number expected, got " .. type(value) .. ")", 3) end
  if number > 2 ^ 30 then return 2 ^ 30 elseif number < -2 ^ 30 then return -2 ^ 30 end
  return number < 0 and -floor(-number) or floor(number)
end

local function after_pcall(is_ok, ...)
  if is_ok then return true, ... end
  local thrown = caught((...))
  local text = type(thrown) == "table" and rawget(thrown, "err")
  return false, type(text) == "string" and text or thrown
end
function pcall(...) return after_pcall(c.pcall(...)) end

-- Lua would call the handler inside the hook that threw a limit, where no hook can stop it. Here it runs afterwards.
local function after_xpcall(handler, is_ok, ...)
  if is_ok then return true, ... end
  local _, result = after_pcall(c.pcall(handler, caught((...))))
  return false, result
end
function xpcall(body, handler) return after_xpcall(handler, c.pcall(body)) end

function unpack(list, first, last)
  if type(list) ~= "table" then return c.unpack(list) end
  first, last = integer(first, 1), integer(last, #list)
  if last - first >= 7900 then error("too many results to unpack", 2) end
  return c.unpack(list, first, last)
end

-- These read each argument as a number, and one long string can be passed thousands of times.
for name, library in next, { format = string, char = string, max = math, min = math } do
  local original = c[name]
  library[name] = function(...)
    local args = { ... }
    for index = 1, select("#", ...) do
      if type(args[index]) == "string" then spend(#args[index]) end
    end
    return original(...)
  end
end

function string.rep(text, count)
  text, count = sub(text, 1), integer(count)
  spend(#text * count)
  return c.rep(text, text == "" and 0 or count)
end

-- A table with thirty entries can have a length of a billion, so elements are moved in Lua.
function table.insert(list, ...)
  if select("#", ...) ~= 2 then return c.insert(list, ...) end
  local position, value = ...
  position = integer(position)
  for index = #list, position, -1 do list[index + 1] = list[index] end
  list[position] = value
end

function table.remove(list, position)
  if position == nil then return c.remove(list) end
  local last = #list
  position = integer(position)
  if position < 1 or position > last then return end
  local value = list[position]
  for index = position, last - 1 do list[index] = list[index + 1] end
  list[last] = nil
  return value
end

function table.sort(list, is_less)
  c.sort(list, is_less and function(a, b) return (is_less(a, b)) end or function(a, b) return a < b end)
end

local function offset(text, position)
  position = integer(position, 1)
  if position < 0 then position = #text + position + 1 end
  return position < 1 and 0 or position > #text and #text or position - 1
end

-- A pattern without captures captures the whole match.
local function captured(text, first, last, captures)
  if not first then return nil elseif captures[1] then return c.unpack(captures) end
  return sub(text, first, last)
end

function string.find(text, pattern, position, is_plain)
  text = sub(text, 1)
  local first, last, captures = search(text, pattern, offset(text, position), is_plain and "plain" or "find")
  if first then return first, last, c.unpack(captures) end
  return nil
end

function string.match(text, pattern, position)
  text = sub(text, 1)
  return captured(text, search(text, pattern, offset(text, position), "match"))
end

function string.gmatch(text, pattern)
  local from = 0
  return function()
    local first, last, captures = search(text, pattern, from, "gmatch")
    if not first then return end
    from = last < first and first or last
    return captured(text, first, last, captures)
  end
end

function string.gsub(text, pattern, replacement, limit)
  text, limit = sub(text, 1), integer(limit, 2 ^ 30)
  local kind, parts, from, copied, count = type(replacement), {}, 0, 0, 0
  local first, last, captures
  local function expand(sign)
    local index = tonumber(sign)
    if index == 0 or index == 1 and not captures[1] then return sub(text, first, last) end
    return index and (captures[index] or error("invalid capture index", 0)) or sign
  end
  if sub(pattern, 1, 1) == "^" and limit > 1 then limit = 1 end
  while count < limit do
    first, last, captures = search(text, pattern, from, "match")
    if not first then break end
    local value
    if kind == "function" then value = replacement(captured(text, first, last, captures))
    elseif kind == "table" then value = replacement[captured(text, first, last, captures)]
    else value = c.gsub(replacement, "%%(.)", expand) end
    if value then
      parts[#parts + 1] = sub(text, copied + 1, first - 1)
      parts[#parts + 1] = value
      copied = last
    end
    from, count = last < first and first or last, count + 1
  end
  return concat(parts) .. sub(text, copied + 1), count
end

function math.randomseed(seed) random(integer(seed) and tonumber(seed)) end
function math.random(low, high)
  if low == nil then return random() elseif high == nil then low, high = 1, low end
  low, high = floor(low), floor(high)
  if low > high then error("bad argument to 'random' (interval is empty)", 2) end
  return floor(random() * (high - low + 1)) + low
end

local function fold(combine)
  return function(result, ...)
    for _, number in next, { ... } do result = combine(band(result, -1), band(number, -1)) end
    return band(result, -1)
  end
end
bit = {
  band = fold(band),
  bor = fold(function(a, b) return a + b - band(a, b) end),
  bxor = fold(function(a, b) return a + b - 2 * band(a, b) end),
  tobit = function(a) return band(a, -1) end,
  bnot = function(a) return -1 - band(a, -1) end,
  lshift = function(a, count) return band(band(a, -1) * 2 ^ band(count, 31), -1) end,
  rshift = function(a, count) return band(floor(band(a, -1) % 2 ^ 32 / 2 ^ band(count, 31)), -1) end,
  arshift = function(a, count) return floor(band(a, -1) / 2 ^ band(count, 31)) end,
}

local redis = redis
redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = "7.2.0", 0x070200
function redis.log() end
function redis.replicate_commands() return true end
function redis.status_reply(text)
  return type(text) == "string" and { ok = text } or { err = "ERR wrong number or type of arguments" }
end
function redis.error_reply(text)
  if type(text) ~= "string" then return { err = "ERR wrong number or type of arguments" } end
  if sub(text, 1, 1) == "-" then text = sub(text, 2) end
  return { err = search(text, " ", 0, "plain") and text or "ERR " .. text }
end

setmetatable(_G, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
  __newindex = function() error("Attempt to modify a readonly table", 2) end,
  __metatable = false,
})

-- This handler can run without the hook, so it must not call anything of the script.
local function handler(thrown)
  note_line()
  return thrown
end
return function(script)
  local is_ok, result = c.xpcall(script, handler)
  if is_ok then return true, result end
  result = caught(result)
  return false, type(result) == "table" and result or tostring(result)
end

-- The script of wrk for dynamodb.py. It sends requests with random keys, and checks each answer.

-- An SDK gives each call a new value in this header.
local INVOCATION_ID = "amz-sdk-invocation-id"

local path, body, keys, marker, expected
local threads = {}
-- This is global, so that `done` can read it from the thread.
problem = nil

function setup(thread)
  table.insert(threads, thread)
end

function init(args)
  math.randomseed(tonumber(args[1]))
  wrk.method, path, body = args[2], args[3], args[4]
  keys, marker, expected = tonumber(args[5]), args[6], tonumber(args[7])
end

function request()
  local key = math.random(0, keys - 1)
  if wrk.headers[INVOCATION_ID] then
    wrk.headers[INVOCATION_ID] = string.format("%.17f-%.17f", math.random(), math.random())
  end
  return wrk.format(nil, path:format(key), nil, body ~= "" and body:format(key, key) or nil)
end

local function count_markers(text)
  local count = 0
  local at = text:find(marker, 1, true)
  while at do
    count = count + 1
    at = text:find(marker, at + 1, true)
  end
  return count
end

function response(status, _, text)
  local found = count_markers(text)
  if status >= 300 or found ~= expected then
    problem = string.format("an answer has the status %d and %d of %d items: %s", status, found, expected, text)
  end
end

function done(all)
  local lost = all.errors.connect + all.errors.read + all.errors.write + all.errors.timeout
  local wrong = threads[1]:get("problem")
  if wrong or lost > 0 or all.requests == 0 then
    print(wrong or string.format("%d requests were answered, and %d were lost", all.requests, lost))
    os.exit(1)
  end
  print(all.requests, all.duration)
end

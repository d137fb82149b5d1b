#!lua name=checkout

-- The policy of production.rs as a Redis function. That file inserts the rules at the marker below.
--
-- Keys: the checkout, the card, the device and the merchant. Other keys add a suffix to the last three.
-- Arguments: ID, cents, and time in milliseconds.
-- Returns "1" if the checkout is accepted or else "0", followed by the decision as JSON.
--
-- No feature reads all rows of its window, so a busy merchant costs about as much as a quiet card.

local M10, H1, D1, D7, D30 = 600000, 3600000, 86400000, 604800000, 2592000000
local CARD_WINDOWS = { M10, H1, D1, D7, D30 }
local OTHER_WINDOWS = { M10, H1, D1, D30 }

-- An entity's log is a string of fixed-width records: the time, the sum of all earlier amounts, the amount,
-- the record's number, and the number of the first record in each window at that time.
local RECORD, RECORD_BYTES = '<ddI4I4I4I4I4I4I4', 44
local CHUNK_RECORDS = 24
local NEWEST_OFFSET = '-' .. CHUNK_RECORDS * RECORD_BYTES

-- Appends a checkout to a log. Returns the count and the sum of the earlier checkouts in each window.
local function totals(key, windows, at, cents)
  local unpack, counts, sums, firsts = struct.unpack, { 0, 0, 0, 0, 0 }, { 0, 0, 0, 0, 0 }, { 0, 0, 0, 0, 0 }
  local rows, total = 0, 0

  -- The newest chunk is the whole history of a typical card, which therefore needs one read.
  local newest = redis.call('GETRANGE', key, NEWEST_OFFSET, '-1')
  if newest ~= '' then
    local last_at, before, amount, number
    last_at, before, amount, number, firsts[1], firsts[2], firsts[3], firsts[4], firsts[5] =
      unpack(RECORD, newest, #newest - RECORD_BYTES + 1)
    rows, total = number + 1, before + amount
    -- The log must stay in time order, so a checkout that was overtaken takes its predecessor's time.
    if at < last_at then at = last_at end

    local newest_start = rows - #newest / RECORD_BYTES
    for index = 1, #windows do
      local cutoff, first = at - windows[index], rows
      if last_at > cutoff then
        -- Skip the records that have left the window since the last checkout. On average, there is one.
        local chunk, start, stop = '', 0, 0
        first = firsts[index]
        while true do
          if first >= newest_start then
            chunk, start = newest, newest_start
          elseif first >= stop then
            start, stop = first, first + CHUNK_RECORDS
            chunk = redis.call('GETRANGE', key, start * RECORD_BYTES, stop * RECORD_BYTES - 1)
          end

          local first_at, earlier = unpack('<dd', chunk, (first - start) * RECORD_BYTES + 1)
          if first_at > cutoff then
            counts[index], sums[index] = rows - first, total - earlier
            break
          end
          first = first + 1
        end
      end
      firsts[index] = first
    end
  end

  redis.call('APPEND', key,
    struct.pack(RECORD, at, total, cents, rows, firsts[1], firsts[2], firsts[3], firsts[4], firsts[5]))
  return counts, sums
end

-- Counts the members of a sorted set, scored by their latest use, in a window that has `rows` checkouts.
local function distinct(key, rows, cutoff)
  if rows < 2 then return rows end
  return redis.call('ZCOUNT', key, string.format('(%d', cutoff), '+inf')
end

-- Adds an amount to a list of those that no later amount exceeds. Returns the earlier maximums over 7 and 30
-- days.
local function maximums(key, at, cents)
  local list = redis.call('GET', key) or ''
  local week, month, from, to = 0, 0, #list + 1, 0
  for offset = 1, #list, 12 do
    local row_at, amount = struct.unpack('<dI4', list, offset)
    if row_at > at - D30 then
      if month == 0 then month, from = amount, offset end
      if week == 0 and row_at > at - D7 then week = amount end
      if amount > cents then to = offset + 11 end
    end
  end

  redis.call('SET', key, string.sub(list, from, to) .. struct.pack('<dI4', at, cents))
  return week, month
end

redis.register_function('Checkout', function(keys, args)
  local card, device, merchant, cents, at = keys[2], keys[3], keys[4], tonumber(args[2]), tonumber(args[3])
  local event = card .. ' ' .. device .. ' ' .. merchant .. ' ' .. args[2] .. ' ' .. args[3] .. ' '
  local stored = redis.call('GET', keys[1])
  if stored then
    if string.sub(stored, 1, #event) ~= event then
      return redis.error_reply('the ID was already used with different values')
    end
    return string.sub(stored, #event + 1)
  end

  local counts, sums = totals(card, CARD_WINDOWS, at, cents)
  local card_count_10m, card_count_1h, card_count_1d, card_count_7d, card_count_30d = unpack(counts)
  local _, card_sum_1h, card_sum_1d, card_sum_7d, card_sum_30d = unpack(sums)
  local card_max_7d, card_max_30d = maximums(card .. ':max', at, cents)
  local merchants, devices = card .. ':merchants', card .. ':devices'
  local card_merchants_1d = distinct(merchants, card_count_1d, at - D1)
  local card_merchants_7d = distinct(merchants, card_count_7d, at - D7)
  local card_devices_1d = distinct(devices, card_count_1d, at - D1)
  local card_devices_30d = distinct(devices, card_count_30d, at - D30)

  counts, sums = totals(device, OTHER_WINDOWS, at, cents)
  local device_count_10m, device_count_1h, device_count_1d, device_count_30d = unpack(counts)
  local device_sum_1d = sums[3]
  local users = device .. ':cards'
  local device_cards_1h = distinct(users, device_count_1h, at - H1)
  local device_cards_1d = distinct(users, device_count_1d, at - D1)
  local device_cards_30d = distinct(users, device_count_30d, at - D30)

  counts, sums = totals(merchant, OTHER_WINDOWS, at, cents)
  local merchant_count_10m, merchant_count_1h, merchant_count_1d, merchant_count_30d = unpack(counts)
  local merchant_sum_1d, merchant_sum_30d = sums[3], sums[4]
  local customers = merchant .. ':cards'
  local merchant_cards_1h = distinct(customers, merchant_count_1h, at - H1)

  local rules, action = {}, nil
  -- RULES

  local decision = '1{"action":"ACCEPT","rules":[]}'
  if action then
    decision = '0{"action":"' .. action .. '","rules":[' .. table.concat(rules, ',') .. ']}'
  end
  redis.call('SET', keys[1], event .. decision)
  redis.call('ZADD', merchants, 'GT', args[3], merchant)
  redis.call('ZADD', devices, 'GT', args[3], device)
  redis.call('ZADD', users, 'GT', args[3], card)
  redis.call('ZADD', customers, 'GT', args[3], card)
  return decision
end)

/// The Lua scripts that Redis runs atomically.
enum RedisScript: CaseIterable, Sendable {
    /// Writes a task's result, unless a result with the same or a greater fencing token exists. KEYS: result, and the
    /// token if the previous release could have written one. ARGV: sortable token, value, TTL in milliseconds, and 1 to
    /// also write the token key. Returns 1 if written, 2 if the same token is stored, and 0 if a greater token is stored.
    case writeResult
    /// Deletes a key if it holds the given value. KEYS: key. ARGV: value. Returns the number of deleted keys.
    case deleteIfEqual
    /// Raises the TTL of existing keys to a minimum. ARGV: TTL in milliseconds. Returns 0.
    case postponeExpiry

    var source: String {
        switch self {
        case .writeResult:
            """
            local value = redis.call('GET', KEYS[1])
            if value then
              local function pad(digits, width) return string.rep('0', width - #digits) .. digits end
              local run, term, attempt = string.match(value, '^(%d+)%.(%d+)%.(%d+) ')
              local held = run and pad(run, 10) .. '.' .. pad(term, 20) .. '.' .. pad(attempt, 10)
                or KEYS[2] and redis.call('GET', KEYS[2])
              if held and #held == #ARGV[1] then
                if held > ARGV[1] then return 0 end
                if held == ARGV[1] then return 2 end
              end
            end
            redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])
            if ARGV[4] == '1' then redis.call('SET', KEYS[2], ARGV[1], 'PX', ARGV[3]) end
            return 1
            """
        case .postponeExpiry:
            """
            for _, key in ipairs(KEYS) do
              if redis.call('PTTL', key) < tonumber(ARGV[1]) then redis.call('PEXPIRE', key, ARGV[1]) end
            end
            return 0
            """
        case .deleteIfEqual:
            """
            if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end
            return 0
            """
        }
    }
}

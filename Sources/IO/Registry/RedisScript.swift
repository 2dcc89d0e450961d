/// The Lua scripts that Redis runs atomically.
enum RedisScript: CaseIterable, Sendable {
    /// Writes a task's result, unless a result with the same or a greater fencing token exists. KEYS: result, token.
    /// ARGV: token, document, TTL in milliseconds. Returns 1 if written, 2 if the same token is stored, and 0 if a
    /// greater token is stored.
    case writeResult
    /// Deletes a key if it holds the given value. KEYS: key. ARGV: value. Returns the number of deleted keys.
    case deleteIfEqual
    /// Raises the TTL of existing keys to a minimum. ARGV: TTL in milliseconds. Returns 0.
    case postponeExpiry

    var source: String {
        switch self {
        case .writeResult:
            """
            local held = redis.call('GET', KEYS[2])
            if held and #held == #ARGV[1] and redis.call('EXISTS', KEYS[1]) == 1 then
              if held > ARGV[1] then return 0 end
              if held == ARGV[1] then return 2 end
            end
            redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])
            redis.call('SET', KEYS[2], ARGV[1], 'PX', ARGV[3])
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

import ApusEventLoop
import ApusPrimitives

/// Stores the outcomes of tasks in Redis.
///
/// An outcome is one value: its fencing token as `RUN.TERM.ATTEMPT`, a space, and the document. Nearly every outcome is
/// written once, so a write is a `SET NX`, and only an existing value needs the script that compares the tokens.
///
/// The previous release stores the bare document under the same key, and the token under a second one.
///
/// In Redis Cluster, an outcome has one of two keys. The *spread* key has no hash tag, so that all shards share the load.
/// The *tagged* key is used by the previous release, and if the ACL allows only keys with the tag.
final class RedisResults {
    private let client: RedisClient
    private let shards: RedisShardRouter
    private let clock: EventLoop
    /// Until when writes skip the spread key, because the ACL has denied it.
    private var deniedUntil: Instant?

    init(_ client: RedisClient, shards: RedisShardRouter, clock: EventLoop) {
        self.client = client
        self.shards = shards
        self.clock = clock
    }

    private func resultKey(of id: TaskID, prefix: String) -> [UInt8] {
        var key: [UInt8] = []
        key.reserveCapacity(prefix.utf8.count + 48)
        key += prefix.utf8
        key += "result:".utf8
        key.appendText(of: id)
        return key
    }

    private func resultAndTokenKeys(of id: TaskID) -> [RedisPart] {
        [.bytes(resultKey(of: id, prefix: client.prefix)), .text(client.prefix + "token:\(id)")]
    }

    // MARK: Writing

    func write(_ result: StoredResult, _ completion: @escaping RegistryCompletion<WriteOutcome>) {
        let finish: RegistryCompletion<RedisValue> = { completion($0.flatMap(Self.outcome(ofWriteReply:))) }
        guard !result.isForPreviousRelease else {
            return runWriteScript(for: result, keys: resultAndTokenKeys(of: result.id), on: client, finish)
        }
        guard client.isSharded, deniedUntil.map({ clock.now >= $0 }) ?? true else {
            return write(
                result, to: resultKey(of: result.id, prefix: client.prefix), on: client, isSpread: false, finish)
        }
        let key = resultKey(of: result.id, prefix: client.plainPrefix)
        shards.send(toShardOf: key) { [self] shard, done in
            write(result, to: key, on: shard, isSpread: true, done)
        } completion: { [self] reply in
            guard Self.isDenied(reply) else { return finish(reply) }
            deniedUntil = clock.now + Limits.deniedKeyRetryInterval
            write(result, completion)
        }
    }

    private func write(
        _ result: StoredResult, to key: [UInt8], on server: RedisClient, isSpread: Bool,
        _ completion: @escaping RegistryCompletion<RedisValue>
    ) {
        let ttl = RedisRegistry.clampedMillisecondsArgument(result.ttl)
        server.send(["SET", .bytes(key), .bytes(Self.value(of: result)), "NX", "PX", ttl]) { [self] reply in
            guard case .success(.null) = reply else { return completion(reply) }
            runWriteScript(
                for: result, keys: isSpread ? [.bytes(key)] : resultAndTokenKeys(of: result.id), on: server, completion)
        }
    }

    private func runWriteScript(
        for result: StoredResult, keys: [RedisPart], on server: RedisClient,
        _ completion: @escaping RegistryCompletion<RedisValue>
    ) {
        let arguments: [RedisPart] = [
            .text(Self.sortableString(for: result.token)), .bytes(Self.value(of: result)),
            RedisRegistry.clampedMillisecondsArgument(result.ttl), result.isForPreviousRelease ? "1" : "0",
        ]
        server.run(.writeResult, keys: keys, arguments: arguments, completion)
    }

    private static func outcome(ofWriteReply reply: RedisValue) -> Result<WriteOutcome, RegistryError> {
        guard !reply.isOK else { return .success(.written) }
        return RedisRegistry.integer(fromReply: reply).flatMap { code in
            switch code {
            case 0: .success(.superseded)
            case 1: .success(.written)
            case 2: .success(.present)
            default: .failure(.malformed("unexpected Redis reply: expected 0, 1 or 2, got \(code)"))
            }
        }
    }

    func keep(_ id: TaskID, forAtLeast ttl: Duration, _ completion: @escaping RegistryCompletion<Void>) {
        let arguments = [RedisRegistry.clampedMillisecondsArgument(ttl)]
        sendForSpreadKey(of: id) { shard, key, done in
            shard.run(.postponeExpiry, keys: [key], arguments: arguments, done)
        } completion: { [self] spread in
            client.run(.postponeExpiry, keys: resultAndTokenKeys(of: id), arguments: arguments) { tagged in
                let counts = [spread ?? tagged, tagged].map { $0.flatMap(RedisRegistry.integer(fromReply:)) }
                completion(counts[0].flatMap { _ in counts[1] }.map { _ in })
            }
        }
    }

    // MARK: Reading

    func read(_ id: TaskID, _ completion: @escaping RegistryCompletion<[UInt8]?>) {
        let finish: RegistryCompletion<RedisValue> = { reply in
            completion(
                reply.flatMap { $0 == .null ? .success(nil) : RedisRegistry.bytes(fromReply: $0).map(Self.document) })
        }
        sendForSpreadKey(of: id) { shard, key, done in
            shard.send(["GET", key], done)
        } completion: { [self] reply in
            if let reply, reply != .success(.null) { return finish(reply) }
            client.send(["GET", .bytes(resultKey(of: id, prefix: client.prefix))], finish)
        }
    }

    /// Sends a command for the spread key of a task. It ignores `deniedUntil`, because the ACL may have changed since,
    /// so that other nodes use that key. `completion` receives nil if there is no such key, or if the ACL denies it.
    private func sendForSpreadKey(
        of id: TaskID, _ command: @escaping (RedisClient, RedisPart, @escaping RegistryCompletion<RedisValue>) -> Void,
        completion: @escaping (Result<RedisValue, RegistryError>?) -> Void
    ) {
        guard client.isSharded else { return completion(nil) }
        let key = resultKey(of: id, prefix: client.plainPrefix)
        shards.send(toShardOf: key) {
            command($0, .bytes(key), $1)
        } completion: {
            completion(Self.isDenied($0) ? nil : $0)
        }
    }

    private static func isDenied(_ reply: Result<RedisValue, RegistryError>) -> Bool {
        if case .success(.error(let text)) = reply { text.hasPrefix("NOPERM") } else { false }
    }

    // MARK: Values

    private static func value(of result: StoredResult) -> [UInt8] {
        guard !result.isForPreviousRelease else { return result.document }
        var value: [UInt8] = []
        value.reserveCapacity(48 + result.document.count)
        value.appendDigits(of: UInt64(result.token.run))
        value.append(UInt8(ascii: "."))
        value.appendDigits(of: result.token.term.rawValue)
        value.append(UInt8(ascii: "."))
        value.appendDigits(of: UInt64(result.token.attempt))
        value.append(UInt8(ascii: " "))
        value += result.document
        return value
    }

    /// Removes the token from a value, if it has one.
    private static func document(in value: [UInt8]) -> [UInt8] {
        let token = value.prefix { $0 == UInt8(ascii: ".") || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
        let rest = value[token.endIndex...]
        return !token.isEmpty && rest.first == UInt8(ascii: " ") ? Array(rest.dropFirst()) : value
    }

    /// Formats a fencing token as three zero-padded numbers of 10, 20 and 10 digits, so that the strings sort in token
    /// order. Lua numbers have only 53 bits.
    static func sortableString(for token: FencingToken) -> String {
        // The run, the term and the attempt, padded to 10, 20 and 10 digits.
        var text = [UInt8](repeating: UInt8(ascii: "0"), count: 42)
        (text[10], text[31]) = (UInt8(ascii: "."), UInt8(ascii: "."))
        for (number, end) in [(UInt64(token.run), 10), (token.term.rawValue, 31), (UInt64(token.attempt), 42)] {
            var (rest, position) = (number, end)
            while rest > 0 {
                position -= 1
                text[position] += UInt8(rest % 10)
                rest /= 10
            }
        }
        return String(decoding: text, as: UTF8.self)
    }
}

extension Limits {
    /// How long a node writes only tagged keys after the ACL has denied a spread key.
    fileprivate static let deniedKeyRetryInterval = Duration.seconds(60)
}

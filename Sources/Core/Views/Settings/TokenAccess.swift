/// Decides which queues and task types the patterns of an API token grant.
///
/// An SQS queue whose name Apus does not allow is stored under a name that ends with a hyphen and a hash. A prefix pattern
/// does not see that suffix: otherwise `shop-*` would grant the SQS queue `Shop`, which is stored as `shop-d00aae6b`.
public struct TokenAccess: Sendable {
    private let token: APITokenSettings
    private let settings: ClusterSettings?

    public init(_ token: APITokenSettings, in settings: ClusterSettings?) {
        self.token = token
        self.settings = settings
    }

    public var name: String { token.name }
    public var queues: [String] { token.queues }
    public var types: [String] { token.types }

    public func allowsAccess(toQueue queue: String) -> Bool {
        queues.isEmpty || Self.matches(queue, hasHash: hasHash(queue: queue), patterns: queues)
    }

    public func allowsAccess(toTaskType type: String) -> Bool {
        let prefix = SQSQueueSettings.typePrefix
        return types.isEmpty
            || Self.matches(
                type,
                hasHash: type.utf8.starts(with: prefix.utf8) && hasHash(queue: String(type.dropFirst(prefix.count))),
                patterns: types)
    }

    /// Returns whether the token may use an SQS queue, which need not exist.
    public func allowsAccess(toSQSQueue name: String, storedAs queue: String) -> Bool {
        (queues.isEmpty || Self.matches(queue, hasHash: name != queue, patterns: queues))
            && (types.isEmpty
                || Self.matches(SQSQueueSettings.typePrefix + queue, hasHash: name != queue, patterns: types))
    }

    private func hasHash(queue: String) -> Bool {
        settings?.queueSettings(named: queue).sqs.map { $0.name != queue } ?? false
    }

    /// Compares bytes, so canonically equivalent Unicode names do not match.
    private static func matches(_ name: String, hasHash: Bool, patterns: [String]) -> Bool {
        var stem = name.utf8.dropLast(hasHash ? SQSQueueSettings.nameHashDigits : 0)
        if hasHash, stem.last == UInt8(ascii: "-") { stem = stem.dropLast() }
        return patterns.contains { pattern in
            pattern.utf8.last == UInt8(ascii: "*")
                ? stem.starts(with: pattern.utf8.dropLast()) : name.utf8.elementsEqual(pattern.utf8)
        }
    }
}

public import ApusPrimitives

/// What is set for the tasks of one type.
public struct TypeSettings: Hashable, Sendable {
    /// When a circuit breaker opens, and for how long.
    public struct Breaker: Hashable, Sendable {
        /// Attempts in a row: 1...`Limits.breakerFailures`.
        public var failures: UInt32
        /// Milliseconds: 1...`Limits.breakerRest`.
        public var cooldown: UInt32

        public init(failures: UInt32, cooldown: UInt32) {
            self.failures = failures
            self.cooldown = cooldown
        }
    }

    public let name: String
    /// Nodes post its tasks to this URL.
    public var endpoint: String?
    /// Of the tasks that one node owns, so many run at the same time: from 1 on.
    public var concurrency: UInt32?
    public var breaker: Breaker?

    public init(name: String) { self.name = name }

    /// About what it takes in every view.
    var cost: Int { 24 + name.utf8.count + (endpoint?.utf8.count ?? 0) }

    func validate() throws(ViewError) {
        func require(_ holds: Bool, _ what: String) throws(ViewError) {
            guard holds else { throw .malformed("task type \(name): invalid \(what)") }
        }
        guard (1...Limits.nameBytes).contains(name.utf8.count) else { throw .malformed("invalid task type name") }
        try require(self != TypeSettings(name: name), "settings (none is set)")
        try require(endpoint.map { (1...Limits.urlBytes).contains($0.utf8.count) } ?? true, "endpoint")
        try require(concurrency != 0, "concurrency")
        try require(breaker.map { (1...Limits.breakerFailures).contains($0.failures) } ?? true, "breaker")
        try require(breaker.map { (1...Limits.breakerCooldown).contains($0.cooldown) } ?? true, "rest")
    }
}

/// A setting of a type of tasks, and its new value; nil: as without the setting.
public enum TypeField: Hashable, Sendable {
    case endpoint(String?)
    case concurrency(UInt32?)
    case breaker(TypeSettings.Breaker?)
}

extension TypeSettings {
    public mutating func set(_ field: TypeField) {
        switch field {
        case .endpoint(let value): endpoint = value
        case .concurrency(let value): concurrency = value
        case .breaker(let value): breaker = value
        }
    }
}

extension ClusterSettings {
    /// Of a type, whether or not anything is set for it.
    public func type(_ name: String) -> TypeSettings { types.first { $0.name == name } ?? TypeSettings(name: name) }

    mutating func set(_ type: TypeSettings) throws(SettingsRejection) {
        types.removeAll { $0.name == type.name }
        guard type != TypeSettings(name: type.name) else { return }
        types.insert(type, at: types.firstIndex { $0.name > type.name } ?? types.endIndex)
        guard types.count <= Limits.configuredTypes, types.reduce(0, { $0 + $1.cost }) <= Limits.typeSettingsBytes
        else {
            throw .tooManyTypes
        }
    }

    func validateTypes() throws(ViewError) {
        guard types.count <= Limits.configuredTypes else { throw .malformed("too many task types (\(types.count))") }
        guard zip(types, types.dropFirst()).allSatisfy({ $0.name < $1.name }) else {
            throw .malformed("task types are not sorted by name")
        }
        for type in types { try type.validate() }
    }
}

extension Limits {
    /// Types of tasks that have settings.
    public static let configuredTypes = 500
    /// What all of these take together: they are a part of every view.
    public static let typeSettingsBytes = 128 << 10
    public static let breakerFailures: UInt32 = 1_000_000
    /// A day, in milliseconds.
    public static let breakerCooldown: UInt32 = 86_400_000
}

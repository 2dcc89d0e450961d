/// The name of a node, which is stable across restarts and unique in a cluster. A name has 1 to 63 characters from
/// `[a-z0-9._-]`, and starts with a letter or a digit.
public struct NodeName: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: String

    /// Returns nil if `text` is not a valid name.
    public init?(_ text: String) {
        guard Self.isValid(text) else { return nil }
        rawValue = text
    }

    /// Returns whether `text` is a valid name. Queue names follow the same rule as node names.
    public static func isValid(_ text: String) -> Bool {
        let bytes = text.utf8
        guard let first = bytes.first, bytes.count <= Limits.nameBytes else { return false }
        func isAlphanumeric(_ byte: UInt8) -> Bool { (0x61...0x7A).contains(byte) || (0x30...0x39).contains(byte) }
        return isAlphanumeric(first)
            && bytes.allSatisfy { isAlphanumeric($0) || $0 == 0x2E || $0 == 0x5F || $0 == 0x2D }
    }

    public static func < (a: NodeName, b: NodeName) -> Bool { a.rawValue < b.rawValue }
    public var description: String { rawValue }
}

/// A number that identifies one start of a node's process. At startup, the node uses the current time in milliseconds
/// since 1970, or a number just above its last persisted generation if the clock is behind that.
public struct Generation: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: UInt64

    public init(_ rawValue: UInt64) { self.rawValue = rawValue }

    /// The highest valid generation. Generations derive from the wall clock, so no real process exceeds this value.
    public static let last = Generation(1 << 62)

    public static func < (a: Generation, b: Generation) -> Bool { a.rawValue < b.rawValue }
    public var description: String { String(rawValue) }
}

/// The SWIM incarnation number, which starts at 0 and increases whenever a node refutes a suspicion.
public struct Incarnation: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: UInt32

    public init(_ rawValue: UInt32) { self.rawValue = rawValue }

    /// The next incarnation number. Stays at the maximum instead of overflowing, because a peer may have sent the
    /// maximum value.
    public var next: Incarnation { Incarnation(rawValue == .max ? .max : rawValue + 1) }

    public static func < (a: Incarnation, b: Incarnation) -> Bool { a.rawValue < b.rawValue }
    public var description: String { String(rawValue) }
}

/// Identifies one process of a node by name and generation. A node rejects messages that are addressed to another
/// generation.
public struct NodeID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let name: NodeName
    public let generation: Generation

    public init(name: NodeName, generation: Generation) {
        self.name = name
        self.generation = generation
    }

    public static func < (a: NodeID, b: NodeID) -> Bool { (a.name, a.generation) < (b.name, b.generation) }
    public var description: String { "\(name)@\(generation)" }
}

/// Identifies storage that can be lost: a data directory (for votes) or a node's ledger replicas. The ID is chosen
/// randomly when the store is created, so an empty store is never mistaken for the store that it replaces.
public struct StoreID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: UInt64

    public init(_ rawValue: UInt64) { self.rawValue = rawValue }

    public static func < (a: StoreID, b: StoreID) -> Bool { a.rawValue < b.rawValue }
    public var description: String { paddedHexString(rawValue, digits: 16) }
}

/// Identifies a voter or a replica by node name and store ID. The store ID is the one that the node had when it was
/// listed in the cluster view.
///
/// If the node later has a different store ID, it has lost its disk. The node then neither votes nor counts as a
/// replica until a view lists its new store.
public struct StoreHolder: Hashable, Comparable, Sendable, CustomStringConvertible {
    public var name: NodeName
    public var store: StoreID

    public init(name: NodeName, store: StoreID) {
        self.name = name
        self.store = store
    }

    public static func < (a: StoreHolder, b: StoreHolder) -> Bool { (a.name, a.store) < (b.name, b.store) }
    public var description: String { "\(name)/\(store)" }
}

/// The UUID of a cluster, chosen randomly by the founding node. Nodes reject peers that have another cluster ID.
public struct ClusterID: Hashable, Sendable, CustomStringConvertible {
    public let high: UInt64
    public let low: UInt64

    public init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }

    public var description: String { paddedHexString(high, digits: 16) + paddedHexString(low, digits: 16) }

    /// Parses the 32 hexadecimal digits that `description` prints.
    public init?(_ text: String) {
        guard text.utf8.count == 32, let high = UInt64(text.prefix(16), radix: 16),
            let low = UInt64(text.suffix(16), radix: 16), !text.contains("+")
        else { return nil }
        self.init(high: high, low: low)
    }
}

/// A numeric IP address and a port. Callers resolve host names before they create an address.
public struct Address: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let host: String
    public let port: UInt16

    public init(host: String, port: UInt16) {
        self.host = host
        self.port = port
    }

    /// Parses `host:port`, or `[host]:port` for IPv6.
    public init?(_ text: String) {
        guard let colon = text.lastIndex(of: ":"), let port = UInt16(text[text.index(after: colon)...]) else {
            return nil
        }
        var host = text[..<colon]
        if host.first == "[", host.last == "]" {
            host = host.dropFirst().dropLast()
        } else if host.contains(":") {
            return nil
        }
        guard !host.isEmpty, host.utf8.count <= Limits.hostBytes else { return nil }
        self.init(host: String(host), port: port)
    }

    public static func < (a: Address, b: Address) -> Bool { (a.host, a.port) < (b.host, b.port) }
    public var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}

/// A node's addresses, stores and slot count. The node announces its own profile, gossip spreads it, and views record
/// it.
public struct MemberProfile: Hashable, Sendable {
    /// The UDP address for gossip.
    public var gossip: Address
    /// The TCP address for links between nodes.
    public var peer: Address
    /// The TCP address for HTTP clients.
    public var http: Address
    /// The ID of the data directory, which identifies the node as a voter.
    public var disk: StoreID
    /// The ID of the ledger store, which identifies the node as a replica.
    public var store: StoreID
    /// The number of execution slots.
    public var slots: UInt16

    public init(gossip: Address, peer: Address, http: Address, disk: StoreID, store: StoreID, slots: UInt16) {
        self.gossip = gossip
        self.peer = peer
        self.http = http
        self.disk = disk
        self.store = store
        self.slots = slots
    }
}

/// Returns `value` in lowercase hexadecimal, left-padded with zeros to `digits` characters.
func paddedHexString(_ value: UInt64, digits: Int) -> String {
    let text = String(value, radix: 16)
    return String(repeating: "0", count: max(0, digits - text.utf8.count)) + text
}

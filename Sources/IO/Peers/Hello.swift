import ApusPrimitives

/// The range of protocol versions that a node supports.
public struct VersionRange: Hashable, Sendable, CustomStringConvertible {
    public let lowest: UInt16
    public let highest: UInt16

    /// Creates a range, or returns nil if `lowest` is above `highest`.
    public init?(_ lowest: UInt16, _ highest: UInt16) {
        guard lowest <= highest else { return nil }
        self.lowest = lowest
        self.highest = highest
    }

    private init(only version: UInt16) {
        lowest = version
        highest = version
    }

    /// The versions that this build supports.
    public static let current = VersionRange(only: Format.current)

    /// Returns the highest version in both ranges, or nil if they do not overlap.
    func highestCommonVersion(with other: VersionRange) -> UInt16? {
        let version = min(highest, other.highest)
        return version >= max(lowest, other.lowest) ? version : nil
    }

    public var description: String { lowest == highest ? "\(lowest)" : "\(lowest)-\(highest)" }
}

/// The first frame in both directions, which identifies the sender and the intended receiver.
///
/// The layout is independent of the version that it negotiates. Later versions may only append fields, so a reader
/// ignores anything after the last field that it knows.
///
///     u32 magic "APUS" · u16 lowest · u16 highest · string cluster name · optional 16-byte cluster ID
///     · node ID of the sender · optional node ID of the receiver
struct Hello: Hashable, Sendable {
    static let magic: UInt32 = 0x4150_5553

    var versions: VersionRange
    var clusterName: String
    /// The sender's cluster ID, or nil until it has joined a cluster.
    var cluster: ClusterID?
    var node: NodeID
    /// The intended receiver, or nil if the connecting node knows only an address.
    var expected: NodeID?

    func encoded() -> [UInt8] {
        var writer = ByteWriter(reserving: 256)
        writer.writeUInt32(Self.magic)
        writer.writeUInt16(versions.lowest)
        writer.writeUInt16(versions.highest)
        writer.writeString(clusterName)
        writer.writeOptional(cluster) { $0.writeClusterID($1) }
        writer.writeNodeID(node)
        writer.writeOptional(expected) { $0.writeNodeID($1) }
        return writer.bytes
    }

    init(versions: VersionRange, clusterName: String, cluster: ClusterID?, node: NodeID, expected: NodeID?) {
        self.versions = versions
        self.clusterName = clusterName
        self.cluster = cluster
        self.node = node
        self.expected = expected
    }

    init(decoding bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        guard try reader.readUInt32() == Self.magic else { throw .invalid("magic") }
        guard let versions = VersionRange(try reader.readUInt16(), try reader.readUInt16()) else {
            throw .invalid("version range")
        }
        self.versions = versions
        clusterName = try reader.readString(upTo: Limits.nameBytes, "cluster name")
        cluster = try reader.readOptional { reader throws(WireError) in try reader.readClusterID() }
        node = try reader.readNodeID()
        expected = try reader.readOptional { reader throws(WireError) in try reader.readNodeID() }
    }

    /// Returns the protocol version to use with the sender of `peerHello`, or the reason to reject that node.
    func negotiateVersion(with peerHello: Hello) -> Result<UInt16, HandshakeRejection> {
        guard peerHello.clusterName == clusterName else { return .failure(.clusterName(peerHello.clusterName)) }
        if let cluster, let other = peerHello.cluster, other != cluster { return .failure(.cluster(other)) }
        guard let version = versions.highestCommonVersion(with: peerHello.versions) else {
            return .failure(.versions(theirs: peerHello.versions))
        }
        guard peerHello.node != node else { return .failure(.itself) }
        if let expected, expected != peerHello.node { return .failure(.wrongNode(actual: peerHello.node)) }
        if let intended = peerHello.expected, intended != node { return .failure(.wrongNode(actual: node)) }
        return .success(version)
    }
}

public import ApusMembership
public import ApusPrimitives

/// The reason why a gossip datagram is rejected.
public enum GossipDecodingError: Error, Equatable, Sendable {
    /// The datagram is longer than `Limits.datagramBytes`.
    case tooLong(Int)
    /// The datagram does not start with the gossip magic number.
    case notGossip
    /// The datagram has a format version that this build does not support.
    case version(UInt8)
    /// The datagram comes from a cluster with another name.
    case otherCluster
    case malformed(WireError)
}

/// Encodes and decodes gossip datagrams. A datagram consists of the magic number `AG`, the format version, the hash of
/// the cluster name, the sender, its load, its view number, the body and the piggybacked membership updates (rumors).
///
/// The name hash separates clusters that accidentally share a network, and the cluster ID (a trailing field) separates
/// clusters that also share a name. Neither provides security. A cluster with a key encrypts each datagram, and
/// `GossipMessage.maximumBytes` reserves space for that overhead.
public struct GossipCodec: Sendable {
    public static let version = UInt8(Format.current)
    static let magic: UInt16 = 0x4147

    private let clusterHash: UInt32

    public init(cluster: String) {
        // Computes the 32-bit FNV-1a hash.
        clusterHash = cluster.utf8.reduce(0x811C_9DC5) { ($0 ^ UInt32($1)) &* 0x0100_0193 }
    }

    public func encode(_ message: GossipMessage) -> [UInt8] {
        var writer = ByteWriter(reserving: message.encodedBytes)
        writer.writeUInt16(Self.magic)
        writer.writeUInt8(Self.version)
        writer.writeUInt32(clusterHash)
        writer.writeNodeID(message.sender)
        writer.writeLoadDigest(message.load)
        writer.writeVarint(message.viewNumber)
        writer.writeGossipBody(message.body)
        writer.writeArray(message.rumors) { $0.writeRumor($1) }
        writer.writeField(1, message.cluster, unlessEqualTo: 0) { $0.writeUInt64($1) }
        return writer.bytes
    }

    public func decode(_ bytes: ArraySlice<UInt8>) throws(GossipDecodingError) -> GossipMessage {
        guard bytes.count <= Limits.datagramBytes else { throw .tooLong(bytes.count) }
        var reader = ByteReader(bytes, now: .zero)
        do throws(WireError) {
            guard try reader.readUInt16() == Self.magic else { throw .invalid("magic") }
        } catch {
            throw .notGossip
        }
        let header: (version: UInt8, cluster: UInt32)
        do throws(WireError) {
            header = (try reader.readUInt8(), try reader.readUInt32())
        } catch {
            throw .malformed(error)
        }
        // Check the cluster name's hash before the format version, so that a datagram from another cluster is not
        // reported as a version mismatch.
        guard header.cluster == clusterHash else { throw .otherCluster }
        guard header.version == Self.version else { throw .version(header.version) }
        do throws(WireError) {
            var message = GossipMessage(
                sender: try reader.readMemberID(), load: try reader.readLoadDigest(),
                viewNumber: try reader.readVarint(),
                body: try reader.readGossipBody(),
                rumors: try reader.readArray(upTo: GossipMessage.maximumRumors, "rumors") { reader throws(WireError) in
                    try reader.readRumor()
                })
            try reader.readFields(untilEndOfInput: true) { reader, number throws(WireError) in
                guard number == 1 else { return false }
                message.cluster = try reader.readUInt64()
                return true
            }
            return message
        } catch {
            throw .malformed(error)
        }
    }
}

/// The wire tags of message bodies. The numbers never change, because different releases communicate during an upgrade.
private enum BodyTag {
    static let ping: UInt8 = 1
    static let pingRequest: UInt8 = 2
    static let ack: UInt8 = 3
    static let nack: UInt8 = 4
    static let join: UInt8 = 5
    static let welcome: UInt8 = 6
    static let gossip: UInt8 = 7
}

private enum RumorTag {
    static let alive: UInt8 = 1
    static let suspect: UInt8 = 2
    static let suspectWithProof: UInt8 = 3
    static let dead: UInt8 = 4
    static let left: UInt8 = 5
    static let deadWithProof: UInt8 = 6
}

extension ByteWriter {
    fileprivate mutating func writeGossipBody(_ body: GossipMessage.Body) {
        switch body {
        case .ping(let sequence, let target):
            writeUInt8(BodyTag.ping)
            writeUInt32(sequence)
            writeNodeID(target)
        case .pingRequest(let sequence, let target, let targetAddress):
            writeUInt8(BodyTag.pingRequest)
            writeUInt32(sequence)
            writeNodeID(target)
            writeAddress(targetAddress)
        case .ack(let sequence, let member):
            writeUInt8(BodyTag.ack)
            writeUInt32(sequence)
            writeNodeID(member)
        case .nack(let sequence):
            writeUInt8(BodyTag.nack)
            writeUInt32(sequence)
        case .join: writeUInt8(BodyTag.join)
        case .welcome: writeUInt8(BodyTag.welcome)
        case .gossip: writeUInt8(BodyTag.gossip)
        }
    }

    fileprivate mutating func writeRumor(_ rumor: Rumor) {
        func writeRumorHeader(_ tag: UInt8) {
            writeUInt8(tag)
            writeNodeID(rumor.subject)
            writeVarint(UInt64(rumor.incarnation.rawValue))
        }
        switch rumor {
        case .alive(_, _, let profile):
            writeRumorHeader(RumorTag.alive)
            writeMemberProfile(profile)
        case .suspect(_, _, let accuser, let hasProof):
            writeRumorHeader(hasProof ? RumorTag.suspectWithProof : RumorTag.suspect)
            writeNodeName(accuser)
        case .dead(_, _, let accuser, let isProven):
            writeRumorHeader(isProven ? RumorTag.deadWithProof : RumorTag.dead)
            writeNodeName(accuser)
        case .left: writeRumorHeader(RumorTag.left)
        }
    }

    /// Writes one member's record for a full gossip state exchange (push-pull). Instants are encoded as ages, so the
    /// nodes' clocks need not agree.
    public mutating func writeMemberRecord(_ record: MemberRecord) {
        writeNodeID(record.id)
        writeMemberProfile(record.profile)
        writeUInt8(record.state.rawValue)
        writeVarint(UInt64(record.incarnation.rawValue))
        writeInstant(record.since)
        writeLoadDigest(record.load)
        writeVarint(record.viewNumber)
        writeOptional(record.reportedAt) { $0.writeInstant($1) }
        writeBool(record.isExitProven)
        writeEndOfFields()
    }
}

extension ByteReader {
    fileprivate mutating func readGossipBody() throws(WireError) -> GossipMessage.Body {
        switch try readUInt8() {
        case BodyTag.ping: .ping(sequence: try readUInt32(), target: try readNodeID())
        case BodyTag.pingRequest:
            .pingRequest(sequence: try readUInt32(), target: try readNodeID(), address: try readAddress())
        case BodyTag.ack: .ack(sequence: try readUInt32(), of: try readNodeID())
        case BodyTag.nack: .nack(sequence: try readUInt32())
        case BodyTag.join: .join
        case BodyTag.welcome: .welcome
        case BodyTag.gossip: .gossip
        default: throw .invalid("kind of gossip message")
        }
    }

    fileprivate mutating func readRumor() throws(WireError) -> Rumor {
        let tag = try readUInt8()
        let id = try readMemberID()
        let incarnation = Incarnation(try readVarint32("incarnation"))
        return switch tag {
        case RumorTag.alive: .alive(id, incarnation, try readMemberProfile())
        case RumorTag.suspect: .suspect(id, incarnation, by: try readNodeName(), hasProof: false)
        case RumorTag.suspectWithProof: .suspect(id, incarnation, by: try readNodeName(), hasProof: true)
        case RumorTag.dead: .dead(id, incarnation, by: try readNodeName(), isProven: false)
        case RumorTag.deadWithProof: .dead(id, incarnation, by: try readNodeName(), isProven: true)
        case RumorTag.left: .left(id, incarnation)
        default: throw .invalid("kind of rumor")
        }
    }

    public mutating func readMemberRecord() throws(WireError) -> MemberRecord {
        let id = try readMemberID()
        let profile = try readMemberProfile()
        guard let state = MemberState(rawValue: try readUInt8()) else { throw .invalid("member state") }
        let record = MemberRecord(
            id: id, profile: profile, state: state, incarnation: Incarnation(try readVarint32("incarnation")),
            since: try readInstant(), load: try readLoadDigest(), viewNumber: try readVarint(),
            reportedAt: try readOptionalInstant(),
            isExitProven: try readBool())
        guard !record.isExitProven || !record.state.isLiving else { throw .invalid("exit proof for a live member") }
        try skipFields()
        return record
    }
}

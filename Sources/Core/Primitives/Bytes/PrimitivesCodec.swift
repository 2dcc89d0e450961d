extension ByteWriter {
    public mutating func writeNodeName(_ value: NodeName) { writeString(value.rawValue) }

    public mutating func writeNodeID(_ value: NodeID) {
        writeNodeName(value.name)
        writeUInt64(value.generation.rawValue)
    }

    public mutating func writeAddress(_ value: Address) {
        writeString(value.host)
        writeUInt16(value.port)
    }

    public mutating func writeClusterID(_ value: ClusterID) {
        writeUInt64(value.high)
        writeUInt64(value.low)
    }

    public mutating func writeMemberProfile(_ value: MemberProfile) {
        writeAddress(value.gossip)
        writeAddress(value.peer)
        writeAddress(value.http)
        writeUInt64(value.disk.rawValue)
        writeUInt64(value.store.rawValue)
        writeUInt16(value.slots)
        writeEndOfFields()
    }

    @inlinable public mutating func writeTaskID(_ value: TaskID) {
        writeUInt64(value.high)
        writeUInt64(value.low)
    }

    /// Writes a timestamp, clamped to the range that decoders accept (1970 to 9999). A broken clock then shows wrong
    /// times, but does not break the link.
    public mutating func writeTimestamp(_ value: Timestamp) {
        writeVarint(UInt64(min(max(value.milliseconds, 0), Limits.lastMillisecond)))
    }

    public mutating func writeFencingToken(_ value: FencingToken) {
        writeVarint(UInt64(value.run))
        writeVarint(value.term.rawValue)
        writeVarint(UInt64(value.attempt))
    }

    /// Writes a load digest in exactly 16 bytes.
    public mutating func writeLoadDigest(_ value: LoadDigest) {
        writeUInt32(value.ready)
        writeUInt32(value.unfinished)
        writeUInt8(value.headPriority)
        writeBool(value.isDraining)
        writeUInt16(value.freeSlots)
        writeUInt32(value.oldestAge)
    }
}

extension ByteReader {
    public mutating func readNodeName() throws(WireError) -> NodeName {
        guard let name = NodeName(try readString(upTo: Limits.nameBytes, "node name")) else {
            throw .invalid("node name")
        }
        return name
    }

    public mutating func readNodeID() throws(WireError) -> NodeID {
        NodeID(name: try readNodeName(), generation: Generation(try readUInt64()))
    }

    /// Reads the ID of a current or former member, and validates its generation. A worker's ID can have any generation,
    /// and needs `readNodeID`.
    public mutating func readMemberID() throws(WireError) -> NodeID {
        NodeID(name: try readNodeName(), generation: try readGeneration())
    }

    /// Reads a generation of at most `Generation.last`, so that a higher generation always exists.
    public mutating func readGeneration() throws(WireError) -> Generation {
        let generation = Generation(try readUInt64())
        guard generation <= .last else { throw .invalid("generation") }
        return generation
    }

    public mutating func readAddress() throws(WireError) -> Address {
        Address(host: try readString(upTo: Limits.hostBytes, "address"), port: try readUInt16())
    }

    public mutating func readClusterID() throws(WireError) -> ClusterID {
        ClusterID(high: try readUInt64(), low: try readUInt64())
    }

    public mutating func readMemberProfile() throws(WireError) -> MemberProfile {
        let profile = MemberProfile(
            gossip: try readAddress(), peer: try readAddress(), http: try readAddress(),
            disk: StoreID(try readUInt64()),
            store: StoreID(try readUInt64()), slots: try readUInt16())
        try skipFields()
        return profile
    }

    @inlinable public mutating func readTaskID() throws(WireError) -> TaskID {
        TaskID(high: try readUInt64(), low: try readUInt64())
    }

    public mutating func readTimestamp() throws(WireError) -> Timestamp {
        let milliseconds = try readVarint()
        guard milliseconds <= UInt64(Limits.lastMillisecond) else { throw .invalid("timestamp") }
        return Timestamp(milliseconds: Int64(milliseconds))
    }

    public mutating func readFencingToken() throws(WireError) -> FencingToken {
        FencingToken(run: try readVarint32("token"), term: Term(try readVarint()), attempt: try readVarint32("token"))
    }

    public mutating func readLoadDigest() throws(WireError) -> LoadDigest {
        LoadDigest(
            ready: try readUInt32(), unfinished: try readUInt32(), headPriority: try readUInt8(),
            isDraining: try readBool(),
            freeSlots: try readUInt16(), oldestAge: try readUInt32())
    }
}

public import ApusPrimitives
public import ApusTaskLedger

// Encodes claims of ordering and deduplication keys, and the messages between their owners and the keys' homes.

extension ByteWriter {
    mutating func writeKeyClaim(_ value: KeyClaim) {
        writeString(value.orderingKey)
        writeOptional(value.unique) { $0.writeUniqueness($1) }
    }

    mutating func writeClaimState(_ value: KeyClaim.State) {
        switch value {
        case .waiting: writeUInt8(1)
        case .granted: writeUInt8(2)
        case .merged(let task):
            writeUInt8(3)
            writeTaskID(task)
        }
    }

    public mutating func writeReservation(_ value: Reservation) {
        writeTaskID(value.task)
        writeVarint(UInt64(value.run))
        writeBool(value.mayMerge)
        writeBool(value.mayOvertake)
    }

    public mutating func writeClaimantStatus(_ value: ClaimantStatus) {
        writeTaskID(value.task)
        writeVarint(UInt64(value.run))
        writeUInt8(value.phase.rawValue)
    }

    public mutating func writeClaimRequest(_ value: ClaimRequest) {
        writeLedgerID(value.home)
        writeArray(value.releases) { writer, release in
            writer.writeKeyClaim(release.claim)
            writer.writeClaimantStatus(release.status)
        }
        writeArray(value.reservations) { $0.writeTaskSpec($1) }
    }

    public mutating func writeClaimDecision(_ value: ClaimDecision) {
        switch value {
        case .postponed: writeUInt8(1)
        case .waiting: writeUInt8(2)
        case .granted: writeUInt8(3)
        case .grantedWithPayload(let payload, let requests, let expires):
            writeUInt8(4)
            writeByteString(payload)
            writeVarint(UInt64(requests))
            writeOptional(expires) { $0.writeInstant($1) }
        case .merged(let task):
            writeUInt8(5)
            writeTaskID(task)
        }
    }
}

extension ByteReader {
    mutating func readKeyClaim() throws(WireError) -> KeyClaim {
        KeyClaim(orderingKey: try readKey("ordering key"), unique: try readBool() ? readUniqueness() : nil)
    }

    mutating func readClaimState() throws(WireError) -> KeyClaim.State {
        switch try readUInt8() {
        case 1: return .waiting
        case 2: return .granted
        case 3: return .merged(into: try readTaskID())
        default: throw .invalid("state of a key claim")
        }
    }

    public mutating func readReservation() throws(WireError) -> Reservation {
        Reservation(
            task: try readTaskID(), run: try readCounter("run"), mayMerge: try readBool(), mayOvertake: try readBool())
    }

    public mutating func readClaimantStatus() throws(WireError) -> ClaimantStatus {
        let (task, run) = (try readTaskID(), try readCounter("run"))
        guard let phase = ClaimantStatus.Phase(rawValue: try readUInt8()) else { throw .invalid("phase of a task") }
        return ClaimantStatus(task: task, run: run, phase: phase)
    }

    public mutating func readClaimRequest() throws(WireError) -> ClaimRequest {
        ClaimRequest(
            home: try readLedgerID(),
            releases: try readArray(upTo: Bound.claims.count, "key releases") { reader throws(WireError) in
                KeyRelease(claim: try reader.readKeyClaim(), status: try reader.readClaimantStatus())
            },
            reservations: try readArray(upTo: Bound.claims.count, "reservations") { reader throws(WireError) in
                let spec = try reader.readTaskSpec()
                guard spec.kind == .reservation, spec.orderingKey != nil else { throw .invalid("reservation") }
                return spec
            })
    }

    public mutating func readClaimDecision() throws(WireError) -> ClaimDecision {
        switch try readUInt8() {
        case 1: return .postponed
        case 2: return .waiting
        case 3: return .granted
        case 4:
            return .grantedWithPayload(
                try readByteString(upTo: Limits.payloadBytes, "payload"),
                requests: try readCounter("merged submissions"), expires: try readBool() ? readInstant() : nil)
        case 5: return .merged(into: try readTaskID())
        default: throw .invalid("decision about a key claim")
        }
    }
}

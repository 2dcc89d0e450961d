import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes

extension HTTPField.Name {
    static let apusWorker = fromLiteral("Apus-Worker")
    static let apusLease = fromLiteral("Apus-Lease")
    static let apusCallerLease = fromLiteral(CallerLease.headerName)
    static let apusPrefetch = fromLiteral("Apus-Prefetch")
    static let apusUnstarted = fromLiteral("Apus-Unstarted")
    static let apusSequence = fromLiteral("Apus-Sequence")
}

extension AttemptUpdate {
    /// Parses `Apus-Sequence`. It is a header, because older nodes reject an unknown field in the body.
    static func parseSequence(in headers: HTTPFields) throws(Problem) -> UInt64 {
        guard let text = headers[.apusSequence] else { return 0 }
        guard let sequence = UInt64(text), sequence > 0 else {
            throw .malformedHeader(.apusSequence, detail: "must be an integer from 1 to \(UInt64.max)")
        }
        return sequence
    }
}

extension LeaseRequest {
    /// Parses `Apus-Prefetch`. It is a header, because older nodes reject an unknown field in the body.
    static func parsePrefetch(in headers: HTTPFields) throws(Problem) -> Int {
        guard let text = headers[.apusPrefetch] else { return 0 }
        guard let count = Int(text), (0...Limits.prefetchTasks).contains(count) else {
            throw .malformedHeader(.apusPrefetch, detail: "must be an integer from 0 to \(Limits.prefetchTasks)")
        }
        return count
    }

    /// Parses `Apus-Unstarted`, the number of leases at the start of `holding` that may not have started.
    func parseUnstartedLeases(in headers: HTTPFields) throws(Problem) -> Set<WorkerLease> {
        guard let text = headers[.apusUnstarted] else { return [] }
        let held = heldLeases ?? []
        guard let count = Int(text), (0...held.count).contains(count) else {
            throw .malformedHeader(
                .apusUnstarted, detail: "must be an integer from 0 to \(held.count), the length of `holding`")
        }
        return Set(held.prefix(count))
    }
}

extension WorkerInfo {
    /// Parses a header such as `Apus-Worker: host="web-3", pid=77, slots=8, stuck=0, app="shop 41", library="python
    /// 1.2"`.
    ///
    /// Unknown members are ignored, and strings that are too long for a worker list are truncated.
    init(of headers: HTTPFields) throws(Problem) {
        self.init()
        let members = try StructuredField.parseDictionary(header: .apusWorker, in: headers) ?? [:]
        host = try Self.parseStringMember(named: "host", in: members)
        app = try Self.parseStringMember(named: "app", in: members)
        library = try Self.parseStringMember(named: "library", in: members)
        process = try Self.parseIntegerMember(named: "pid", in: members, maximum: .max)
        slots = try Self.parseIntegerMember(named: "slots", in: members, maximum: UInt32(Limits.leasesPerWorker))
        stuck = try Self.parseIntegerMember(named: "stuck", in: members, maximum: UInt32(Limits.leasesPerWorker))
    }

    private static func parseStringMember(
        named name: String, in members: [String: StructuredField.Value]
    ) throws(Problem) -> String? {
        switch members[name] {
        case nil: return nil
        case .text(let text): return text.isEmpty ? nil : text.truncatedPrefix(maxBytes: Limits.workerInfoBytes)
        default: throw .malformedHeader(.apusWorker, detail: "\(name) must be a string, as in \(name)=\"...\"")
        }
    }

    private static func parseIntegerMember(
        named name: String, in members: [String: StructuredField.Value], maximum: UInt32
    ) throws(Problem) -> UInt32? {
        guard let value = members[name] else { return nil }
        guard case .number(let number) = value, let number = UInt32(exactly: number), number <= maximum else {
            throw .malformedHeader(.apusWorker, detail: "\(name) must be an integer from 0 to \(maximum)")
        }
        return number
    }
}

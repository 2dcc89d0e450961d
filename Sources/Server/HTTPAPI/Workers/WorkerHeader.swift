import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes

extension HTTPField.Name {
    static let apusWorker = constant("Apus-Worker")
}

extension WorkerInfo {
    /// Parses a header such as `Apus-Worker: host="web-3", pid=77, slots=8, stuck=0, app="shop 41", library="python
    /// 1.2"`.
    ///
    /// Unknown members are ignored, and strings that are too long for a worker list are truncated.
    init(of headers: HTTPFields) throws(Problem) {
        self.init()
        let members = try StructuredField.parseDictionary(.apusWorker, of: headers) ?? [:]
        host = try Self.parseStringMember("host", members)
        app = try Self.parseStringMember("app", members)
        library = try Self.parseStringMember("library", members)
        process = try Self.parseIntegerMember("pid", members, upTo: .max)
        slots = try Self.parseIntegerMember("slots", members, upTo: UInt32(Limits.leasesPerWorker))
        stuck = try Self.parseIntegerMember("stuck", members, upTo: UInt32(Limits.leasesPerWorker))
    }

    private static func parseStringMember(
        _ name: String, _ members: [String: StructuredField.Value]
    ) throws(Problem) -> String? {
        switch members[name] {
        case nil: return nil
        case .text(let text): return text.isEmpty ? nil : text.truncatedPrefix(maxBytes: Limits.workerInfoBytes)
        default: throw .malformedHeader(.apusWorker, "\(name) must be a string, as in \(name)=\"...\"")
        }
    }

    private static func parseIntegerMember(
        _ name: String, _ members: [String: StructuredField.Value], upTo limit: UInt32
    ) throws(Problem) -> UInt32? {
        guard let value = members[name] else { return nil }
        guard case .number(let number) = value, let number = UInt32(exactly: number), number <= limit else {
            throw .malformedHeader(.apusWorker, "\(name) must be an integer from 0 to \(limit)")
        }
        return number
    }
}

import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes

extension HTTPField.Name {
    static let apusWorker = constant("Apus-Worker")
}

extension WorkerCard {
    /// `Apus-Worker: host="web-3", pid=77, slots=8, stuck=0, app="shop 41", library="python 1.2"`
    ///
    /// Members that this version does not know are left out, and so is what is too long for a list.
    init(of headers: HTTPFields) throws(Problem) {
        self.init()
        let members = try StructuredField.dictionary(.apusWorker, of: headers) ?? [:]
        host = try Self.text("host", members)
        app = try Self.text("app", members)
        library = try Self.text("library", members)
        process = try Self.number("pid", members, upTo: .max)
        slots = try Self.number("slots", members, upTo: UInt32(Limits.leasesOfWorker))
        stuck = try Self.number("stuck", members, upTo: UInt32(Limits.leasesOfWorker))
    }

    private static func text(
        _ name: String, _ members: [String: StructuredField.Value]
    ) throws(Problem) -> String? {
        switch members[name] {
        case nil: return nil
        case .text(let text): return text.isEmpty ? nil : text.start(upTo: Limits.cardBytes)
        default: throw .malformedHeader(.apusWorker, "\(name) must be a string, as in \(name)=\"...\"")
        }
    }

    private static func number(
        _ name: String, _ members: [String: StructuredField.Value], upTo limit: UInt32
    ) throws(Problem) -> UInt32? {
        guard let value = members[name] else { return nil }
        guard case .number(let number) = value, let number = UInt32(exactly: number), number <= limit else {
            throw .malformedHeader(.apusWorker, "\(name) must be an integer from 0 to \(limit)")
        }
        return number
    }
}

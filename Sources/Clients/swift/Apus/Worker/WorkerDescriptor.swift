import Foundation

/// The version of the library, which equals the version of the server released with it.
package enum Library { package static let version = "1.5.0" }

/// The details that a worker sends with every lease request, which appear in worker lists.
struct WorkerDescriptor: Sendable {
    /// The worker name, which is unique per process. Two workers with the same name would take each other's tasks.
    let name: String
    private let slots: Int
    private let app: String?

    private static let maxNameBytes = 63

    /// The host name, or an empty string if it is unavailable. It comes from `gethostname`, because
    /// `ProcessInfo.hostName` would make a DNS query.
    private static let host: String = {
        var characters = [CChar](repeating: 0, count: 256)
        guard gethostname(&characters, characters.count - 1) == 0 else { return "" }
        return String(decoding: characters.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }()

    private static var processID: Int32 { ProcessInfo.processInfo.processIdentifier }

    init(of worker: Worker) {
        let id = String(UInt32.random(in: 0...UInt32.max), radix: 16)
        let baseName = worker.name ?? "\(Self.sanitizedHostName( Self.host))-\(Self.processID)"
        name = "\(baseName.prefix(Self.maxNameBytes - 1 - id.count))-\(id)"
        slots = worker.slots
        app = worker.app
    }

    /// Converts a host name to the characters that nodes accept in a worker name.
    private static func sanitizedHostName(_ host: String) -> String {
        let characters = host.lowercased().map { character in
            character.isASCII && (character.isLetter || character.isNumber || "._-".contains(character))
                ? character : "-"
        }
        let sanitized = String(characters.drop { "._-".contains($0) }.prefix(40))
        return sanitized.isEmpty ? "worker" : sanitized
    }

    /// Returns the value of the `Apus-Worker` header, a structured field dictionary.
    func headerValue(stuckHandlerCount: Int) -> String {
        let texts = [("host", Self.host), ("app", app ?? ""), ("library", "swift \(Library.version)")]
        let numbers = [("pid", Int(Self.processID)), ("slots", slots), ("stuck", stuckHandlerCount)]
        let members =
            texts.filter { !$0.1.isEmpty }.map { "\($0)=\(StructuredFieldWriter.encodeString($1))" }
            + numbers.map { "\($0)=\($1)" }
        return members.joined(separator: ", ")
    }
}

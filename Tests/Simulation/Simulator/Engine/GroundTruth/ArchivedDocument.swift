import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger
import Foundation

/// The outcome fields of a task's JSON document in the registry. The result is omitted, because decoding it as a JSON
/// value would change its bytes.
private struct ArchivedDocument: Decodable {
    struct Failure: Decodable {
        var type: String
    }

    var status: String
    var run: UInt32
    var finishedAt: Timestamp?
    var error: Failure?

    enum CodingKeys: String, CodingKey {
        case status, run, error
        case finishedAt = "finished_at"
    }
}

extension ReportedOutcome {
    /// Parses a task's document from the registry. Returns nil if the document is invalid or the task is unfinished.
    init?(document: [UInt8]) {
        // Dropped: the decoding error is safe to lose, because callers treat nil as an invalid document.
        guard let task = try? JSONDecoder().decode(ArchivedDocument.self, from: Data(document)),
            let status = TaskStatus(name: task.status), status.isFinal
        else { return nil }
        self.init(
            run: task.run, status: status, finishedAt: task.finishedAt?.milliseconds, failure: task.error?.type,
            resultBytes: nil)
    }
}

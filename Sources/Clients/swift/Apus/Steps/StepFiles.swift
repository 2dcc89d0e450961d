import Foundation

/// Uploads and downloads the files of a `StepLog`.
///
/// A file belongs to the task, and is deleted with it. Only a node or cluster of version 1.3 stores files that expire.
struct StepFiles {
    /// For files that expire.
    static let lifetime = Duration.seconds(30 * 86_400)
    /// The limit of both a suspension and a file's lifetime.
    static let maxLifetime = Duration.seconds(365 * 86_400)

    private struct Upload: Decodable {
        let id: String
        /// The task that the file belongs to.
        let task: String?
    }

    let attempt: Attempt

    /// Returns the entries of a chain of files, newest file first.
    func download(_ file: StepLog.FileLink) async throws -> [StepLog.Entry] {
        var (entries, next): ([StepLog.Entry], String?) = ([], file.id)
        while let id = next {
            let content = RawJSON(unchecked: try await attempt.client.download(id))
            guard let document = try attempt.client.decoded(content, subject: "file of step results").members else {
                throw Refused(status: 404, detail: "file \(id) has no step results")
            }
            entries += StepLog.entries(in: document, prefix: "")
            next = document["previous"]?.string
        }
        return entries
    }

    /// Appends entries to the chain that ends with `previous`, and returns the new end.
    func upload(_ entries: [StepLog.Entry], after previous: StepLog.FileLink?, lifetime: Duration) async throws
        -> StepLog.FileLink?
    {
        var last = previous
        for batch in Self.batches(of: entries) {
            let sections = try StepLog.sections(of: batch, prefix: "", hasOlderFile: last != nil)
            let document = try RawJSON.object(sections + [("previous", RawJSON(encoding: last?.id))])
            var request = try Client.uploadRequest(
                attempt.client.encoded(document.data, forType: attempt.task.taskType).data,
                name: "steps-\(attempt.task.id).json",
                contentType: "application/json", ttl: lifetime)
            request.headers["Apus-Lease"] = attempt.leased.lease
            let expires = await attempt.client.cluster.unixMilliseconds / 1000 + lifetime.components.seconds
            let file = try JSON.decode(Upload.self, from: try await attempt.send(request))
            last = StepLog.FileLink(
                id: file.id, expires: min(last?.expires ?? .max, file.task == nil ? expires : StepLog.FileLink.never))
        }
        return last
    }

    private static func batches(of entries: [StepLog.Entry]) -> [[StepLog.Entry]] {
        var (batches, free): ([[StepLog.Entry]], Int) = ([], 0)
        for entry in entries {
            // In the worst case, each byte of a name is escaped with six.
            let size = 6 * entry.key.name.utf8.count + entry.value.data.count + 4
            if size > free {
                batches.append([])
                free = StepLog.maxEntryBytes
            }
            batches[batches.count - 1].append(entry)
            free -= size
        }
        return batches
    }
}

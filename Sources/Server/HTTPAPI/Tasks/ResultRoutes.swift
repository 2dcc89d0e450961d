import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

/// The route that reads the results of many tasks, for a fraction of the cost of a request per task.
enum ResultRoutes {
    static let list = Route(
        method: .get, path: "/api/results", scope: .task, patternCheck: .inHandler,
        operation: Operation(
            id: "getResults",
            summary:
                "Get the results of completed tasks, without waiting. Use `GET /api/tasks/{id}` for a task that is omitted.",
            parameters: [
                .query(
                    "ids",
                    [
                        "type": "array", "items": Schemas.uuid, "minItems": 1,
                        "maxItems": .integer(Int64(Limits.listedIDs)),
                    ],
                    "The comma-separated IDs of the tasks. Required.")
            ],
            responses: [
                .init(
                    status: 200,
                    description:
                        "The results, in the order of the IDs. Large results, and those beyond 1 MiB in total, are omitted.",
                    schema: "Results")
            ],
            problems: [.invalidInput]),
        handler: { try await $0.handleGetResults($1) })
}

extension API {
    /// Handles `GET /api/results`.
    fileprivate func handleGetResults(_ request: APIRequest) async throws -> Response {
        let ids = try parseTaskIDs(try request.parseQuery(allowing: ["ids"])["ids"])
        guard !ids.isEmpty else { throw Problem.invalid(at: "?ids", "is required; list the IDs of the tasks") }
        var document = ResultsDocument()
        // Payloads count too, because a lookup loads the whole task.
        var remainingBytes = APILimits.resultsBytes
        for start in stride(from: 0, to: ids.count, by: APILimits.concurrentLookups) where remainingBytes > 0 {
            let slice = Array(ids[start...].prefix(APILimits.concurrentLookups))
            let lookups = await concurrentMap(slice) { [service] id in
                await service.tasks.task(id, wait: nil) { _ in false }
            }
            for (id, lookup) in zip(slice, lookups) {
                remainingBytes -= size(of: lookup)
                // Dropped: the error for an unavailable task, which the client gets when it asks for that task.
                guard remainingBytes >= 0, let result = Self.result(in: lookup), (try? isAllowedByToken(lookup)) == true
                else { continue }
                document.results.append(.init(id: id, result: result))
            }
        }
        return jsonResponse(document, reservingBytes: document.results.reduce(16) { $0 + 64 + $1.result.count })
    }

    private func size(of lookup: TaskLookup) -> Int {
        switch lookup {
        case .found(let task): estimatedDocumentSize(of: task)
        case .archived(let document): document.count
        case .unknown, .expired, .unavailable: 0
        }
    }

    /// Returns nil unless the task has completed and the lookup has its result.
    private static func result(in lookup: TaskLookup) -> [UInt8]? {
        switch lookup {
        case .found(let task): return task.status == .completed ? task.result : nil
        case .archived(let document):
            func member(_ name: Substring) -> ArraySlice<UInt8>? {
                JSONPullParser.rawValue(atPath: [name], in: document)
            }
            // A completed task has an error if its result is lost.
            guard member("status")?.elementsEqual(#""completed""#.utf8) == true,
                member("error")?.elementsEqual("null".utf8) == true
            else { return nil }
            return member("result").map(Array.init)
        case .unknown, .expired, .unavailable: return nil
        }
    }

    /// Parses the query parameter `ids`. Returns no IDs if it is absent.
    func parseTaskIDs(_ text: String?) throws(Problem) -> [TaskID] {
        guard let text else { return [] }
        let parts = text.utf8.split(separator: UInt8(ascii: ","), omittingEmptySubsequences: false)
        let ids = parts.compactMap { TaskID(Substring($0)) }
        guard ids.count == parts.count, ids.count <= Limits.listedIDs else {
            throw .invalid(
                at: "?ids", "must be at most \(Limits.listedIDs) comma-separated task IDs, got \(quoted(text))")
        }
        return ids
    }
}

private struct ResultsDocument: JSONWritable {
    struct Entry: JSONWritable {
        let id: TaskID
        let result: [UInt8]

        private enum CodingKeys: String, CodingKey { case id, result }

        func write(to json: inout JSONWriter) {
            json.writeObject(keyedBy: CodingKeys.self) { object in
                object.writeMember(.id, id)
                object.writeMember(.result) { $0.writeRaw(result) }
            }
        }
    }

    var results: [Entry] = []

    private enum CodingKeys: String, CodingKey { case results }

    func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { $0.writeMember(.results, results) }
    }
}

extension APILimits {
    /// The total size of the tasks that one request for results reads.
    fileprivate static let resultsBytes = 1 << 20
    fileprivate static let concurrentLookups = 25
}

import ApusPrimitives
import ApusTaskExecution

/// The `data` task type, which runs a query on one table.
///
///     {"input": {"format": "csv", "text": "species,length\nsetosa,5.1\n..."},
///      "filter": [{"column": "length", "op": ">", "value": 4}],
///      "group_by": ["species"],
///      "aggregate": [{"op": "mean", "column": "length", "as": "mean_length"}, {"op": "count"}],
///      "sort": [{"column": "mean_length", "descending": true}], "limit": 10, "select": ["species", "mean_length"]}
///
/// - `input`: `format` is `csv` or `json`, and the content is in `text`, `file` (a path in the work directory) or
///   `file_id` (a file stored in the cluster). Alternatively, `rows` contains JSON objects. CSV also accepts
///   `delimiter`, `header` (false if the first record is data) and `columns` (names that replace the header's).
///   `CSVTable` and `JSONTable` describe type inference.
/// - `filter`: Conditions that must all hold (see `Filter`).
/// - `aggregate`: The aggregate functions (see `Aggregate`).
///
/// `DataPipeline` describes the order of the steps. The result is `{"columns": [names], "rows": [objects],
/// "input_rows": n}`, plus `"warnings"` if there are any (see `DataWarnings`).
struct DataHandler: TaskHandler {
    let taskType = "data"
    var memory = HandlerMemory()

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        let query = try await OffloadPool.shared.run { _ in try DataQuery(try JSONParser.parse(attempt.payload)) }
        var stored: [UInt8] = []
        if let id = query.storedFile { stored = try await attempt.requireCluster().fetchFile(id).bytes }
        return try await OffloadPool.shared.run { [stored] flag in
            let pipeline = DataPipeline(
                query: query, workDirectory: WorkDirectory(attempt.workDirectory), flag: flag, stored: stored)
            return try memory.withReservation(ofBytes: try pipeline.estimatedBytes(), flag, pipeline.run)
        }
    }
}

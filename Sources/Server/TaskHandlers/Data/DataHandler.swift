import ApusPrimitives
import ApusTaskExecution

/// `data`: a query on one table.
///
///     {"input": {"format": "csv", "text": "species,length\nsetosa,5.1\n..."},
///      "filter": [{"column": "length", "op": ">", "value": 4}],
///      "group_by": ["species"],
///      "aggregate": [{"op": "mean", "column": "length", "as": "mean_length"}, {"op": "count"}],
///      "sort": [{"column": "mean_length", "descending": true}], "limit": 10, "select": ["species", "mean_length"]}
///
/// - `input`: `format` `csv` or `json`, with the content in `text`, `file` (a path under the work folder) or `file_id`
///   (a file of the cluster); or JSON objects in `rows`. CSV takes `delimiter`, `header` (false: the first record is data) and `columns` (names that
///   replace the header's). See `CSVTable` and `JSONTable` for what a field becomes.
/// - `filter`: all of them must hold; see `Filter`. `aggregate`: see `Aggregate`. The order of steps: see
///   `DataPipeline`.
///
/// The result is `{"columns": [names], "rows": [objects], "input_rows": n}`, and `"warnings"` if there are any (`DataWarnings`).
struct DataHandler: TaskHandler {
    let taskType = "data"

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        let query = try await OffloadPool.shared.run { _ in try DataQuery(try JSONParser.parse(attempt.payload)) }
        var stored: [UInt8] = []
        if let id = query.storedFile { stored = try await attempt.requireCluster().fetchFile(id).bytes }
        return try await OffloadPool.shared.run { [stored] flag in
            try DataPipeline(
                query: query, workDirectory: WorkDirectory(attempt.workDirectory), flag: flag, stored: stored
            ).run()
        }
    }
}

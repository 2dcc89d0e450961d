import ApusAPIModel
import ApusPrimitives
import Foundation

/// One page of a list of tasks or workflows.
protocol ListPage: Decodable, JSONWritable {
    associatedtype Item

    var items: [Item] { get set }
    var nextCursor: TaskID? { get }
    /// The names of the nodes that did not respond.
    var missing: [String] { get set }
}

extension TaskListDocument: ListPage {
    var items: [TaskDocument] {
        get { tasks }
        set { tasks = newValue }
    }
}

extension WorkflowListDocument: ListPage {
    var items: [Item] {
        get { workflows }
        set { workflows = newValue }
    }

    var nextCursor: TaskID? { next }
}

extension ListPage {
    /// Returns the lines below a table that explain why the table is incomplete.
    func footerLines(pluralNoun plural: String) -> [String] {
        (nextCursor == nil ? [] : ["More \(plural) may match. Raise --limit or narrow the filter."])
            + incompleteOutputNote(missingNodes: missing)
    }
}

/// Returns a line that names the nodes whose data is missing from the output, or no lines if none is missing.
func incompleteOutputNote(missingNodes missing: [String]) -> [String] {
    missing.isEmpty
        ? []
        : [
            "This output is incomplete: \(missing.joined(separator: ", ")) did not respond, or is too old for this request."
        ]
}

extension ClusterClient {
    /// Fetches up to `limit` items. A node examines a limited number of items per request, so a filtered list can take
    /// several pages.
    ///
    /// - Returns: The pages merged into one, and the JSON of that page. For a single page, the JSON is the unchanged
    ///   response body.
    func fetchAndMergePages<Page: ListPage>(
        _ path: String, filter: [URLQueryItem], limit: Int, as type: Page.Type
    ) async throws -> (page: Page, json: [UInt8]) {
        let first = try await fetchPage(path, filter: filter, limit: limit, after: nil, as: type)
        var merged = first.document
        var isSinglePage = true
        while let cursor = merged.nextCursor, merged.items.count < limit {
            var next = try await fetchPage(
                path, filter: filter, limit: limit - merged.items.count, after: cursor, as: type
            )
            .document
            next.items = merged.items + next.items
            next.missing = Set(merged.missing + next.missing).sorted()
            (merged, isSinglePage) = (next, false)
        }
        return (merged, isSinglePage ? first.response.body : JSONWriter.encodedBytes(of: merged))
    }

    func fetchPage<Page: ListPage>(
        _ path: String, filter: [URLQueryItem], limit: Int, after cursor: TaskID?, as type: Page.Type
    ) async throws -> (document: Page, response: Response) {
        let paging = queryItems([("limit", String(limit)), ("cursor", cursor?.description)])
        return try await request(.get, requestTarget(path: path, query: filter + paging), as: type)
    }
}

/// Converts parameters to query items, omitting parameters whose value is nil.
func queryItems(_ parameters: [(name: String, value: String?)]) -> [URLQueryItem] {
    parameters.compactMap { name, value in value.map { URLQueryItem(name: name, value: $0) } }
}

func requestTarget(path: String, query: [URLQueryItem]) -> String {
    var parts = URLComponents()
    parts.path = path
    parts.queryItems = query.isEmpty ? nil : query
    return parts.requestTarget
}

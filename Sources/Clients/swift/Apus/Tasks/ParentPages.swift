import Foundation

extension TaskContext {
    /// Returns all dependencies of the task, fetching them page by page.
    ///
    /// For a workflow step that waits for a group of parallel steps, the dependencies are the steps of that group. For
    /// a workflow callback, they are the workflow's final steps. For any other task, they are the same as `parents`.
    ///
    ///     for try await page in context.results() { sum += try await page.result(Int.self) }
    public func results() -> ParentPages {
        ParentPages(
            inlineParents: hasPagedParents ? [] : parents, path: hasPagedParents ? "/api/tasks/\(id)/parents" : nil,
            client: client)
    }
}

/// An asynchronous sequence of a task's dependencies, returned by `TaskContext.results()`.
public struct ParentPages: AsyncSequence, Sendable {
    let inlineParents: [Parent]
    /// The API path that lists the task's dependencies page by page. Nil if `inlineParents` already contains every
    /// dependency.
    let path: String?
    let client: Client

    /// An iterator that keeps one page in memory.
    public struct AsyncIterator: AsyncIteratorProtocol {
        let pages: ParentPages
        var buffered: ArraySlice<Parent>
        /// The path and query of the next page. Nil after the last page.
        var nextPagePath: String?

        /// Returns the next dependency, or `nil` after the last one.
        public mutating func next() async throws -> Parent? {
            while buffered.isEmpty, let nextPagePath, let path = pages.path {
                let page = try JSON.decode(
                    Page.self, from: try await pages.client.call("GET", nextPagePath))
                buffered = page.parents.map { [pages] in Parent($0, client: pages.client) }[...]
                self.nextPagePath = page.next.map { "\(path)?cursor=\($0)" }
            }
            return buffered.popFirst()
        }
    }

    /// Returns an iterator that starts at the first dependency.
    public func makeAsyncIterator() -> AsyncIterator {
        AsyncIterator(pages: self, buffered: inlineParents[...], nextPagePath: path)
    }
}

private struct Page: Decodable {
    var parents: [Parent.Summary]
    var next: String?

    enum CodingKeys: String, CodingKey {
        case parents
        case next = "next_cursor"
    }
}

import Foundation

extension TaskContext {
    /// How the tasks ended that this one has waited for, however many they are. They are read page by page.
    ///
    /// Of a step that joins a group these are the steps of the group. Of a callback they are all last steps. Else they are `parents`.
    ///
    ///     for try await page in context.results() { sum += try await page.result(Int.self) }
    public func results() -> ParentPages {
        ParentPages(
            known: hasPagedParents ? [] : parents, path: hasPagedParents ? "/api/tasks/\(id)/parents" : nil,
            cluster: client.cluster)
    }
}

/// What `TaskContext.results` returns.
public struct ParentPages: AsyncSequence, Sendable {
    let known: [Parent]
    /// Nil: there are no others.
    let path: String?
    let cluster: any Cluster

    public struct AsyncIterator: AsyncIteratorProtocol {
        let pages: ParentPages
        var rest: ArraySlice<Parent>
        /// Of the next page; nil: there is none.
        var target: String?

        public mutating func next() async throws -> Parent? {
            while rest.isEmpty, let target, let path = pages.path {
                let page = try JSONDecoder().decode(Page.self, from: try await pages.cluster.ask("GET", target))
                rest = page.parents.map { [pages] in Parent($0, at: pages.cluster) }[...]
                self.target = page.next.map { "\(path)?cursor=\($0)" }
            }
            return rest.popFirst()
        }
    }

    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(pages: self, rest: known[...], target: path) }
}

private struct Page: Decodable {
    var parents: [Parent.Outline]
    var next: String?

    enum CodingKeys: String, CodingKey {
        case parents
        case next = "next_cursor"
    }
}

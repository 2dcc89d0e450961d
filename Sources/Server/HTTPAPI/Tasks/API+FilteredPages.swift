import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Task list filters that are applied by the node that received the request. The nodes that own the tasks are not
/// involved.
extension API {
    /// Scans the results of `query` until `filter` has returned a full page, the list ends, or the scan limit is
    /// reached. At the scan limit, the returned page is not full, and its cursor continues the scan.
    func fetchFilteredPage(of query: TaskQuery, filter: ([TaskSnapshot]) async -> [TaskSnapshot]) async
        -> TaskPage
    {
        var scan = query
        scan.limit = max(query.limit, APILimits.scannedPageSize)
        var page = TaskPage(tasks: [], next: nil, missing: [])
        for _ in 0..<APILimits.scannedPages {
            let part = await service.tasks.tasks(matching: scan)
            page.tasks += await filter(part.tasks)
            page.missing = Set(page.missing + part.missing).indexSorted()
            page.next = part.next
            if page.tasks.count > query.limit {
                page.tasks.removeLast(page.tasks.count - query.limit)
                page.next = page.tasks.last?.id
            }
            guard page.tasks.count < query.limit, let next = part.next else { return page }
            // Stop early if the nodes that own the tasks reached their own per-request scan limit, which
            // `searchedUntil` indicates.
            if part.searchedUntil != nil { break }
            scan.before = next
        }
        page.searchedUntil = page.next
        return page
    }

    /// Returns the tasks that match `query` and that a client can complete or fail now.
    func tasksAwaitingApproval(matching query: TaskQuery) async -> TaskPage {
        guard query.taskType == nil || query.taskType == TaskSpec.waitType,
            query.statuses.isEmpty || query.statuses.contains(.blocked)
        else { return TaskPage(tasks: [], next: nil, missing: []) }
        var query = query
        query.taskType = TaskSpec.waitType
        query.statuses = [.blocked]
        return await fetchFilteredPage(of: query) { $0.filter(\.isAwaitingApproval) }
    }
}

extension TaskSnapshot {
    /// Whether this task is waiting for a client to complete or fail it through the API. False for internal `apus.wait`
    /// tasks, which represent signals, files, or the parts of a workflow that have not been submitted yet.
    fileprivate var isAwaitingApproval: Bool {
        guard status == .blocked, spec.kind == .approval else { return false }
        let needed = min(Int(spec.dependencies.needed ?? .max), parents.count)
        let completed = parents.count { $0?.end == .completed }
        return completed >= needed || spec.dependencies.onFailure == .run && parents.allSatisfy { $0 != nil }
    }
}

extension APILimits {
    /// The maximum number of pages that one filtered request scans. Each page requests at least `scannedPageSize`
    /// tasks.
    static let scannedPages = 25
    static let scannedPageSize = 200
}

extension API {
    /// Waits until the node has memory for a long page. With the most metadata, each task takes about 24 KiB in the
    /// owners' replies and the response. Short pages do not wait, so that large downloads cannot delay the dashboard.
    func reserveMemory(forPageOf query: TaskQuery, request: APIRequest) async throws(Problem) {
        guard query.limit > 100, await !request.client.tryReserveResponseBytes(query.limit * (24 << 10)) else { return }
        throw .unavailable("the node is sending too many large responses; try again, or lower `limit`")
    }
}

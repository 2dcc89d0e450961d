import ApusPrimitives
import ApusService
import ApusTaskLedger

/// List filters that the node handling the request applies itself. They need no support from the tasks' owners, so they
/// also work while some nodes run an older version.
extension API {
    /// Reads the results of `query` until `keep` has accepted a full page, the list ends, or the scan reaches its
    /// limit. In the last case the page is short, and its cursor continues the scan.
    func fetchFilteredPage(of query: TaskQuery, keeping keep: ([TaskSnapshot]) async -> [TaskSnapshot]) async
        -> TaskPage
    {
        var scan = query
        scan.limit = max(query.limit, APILimits.scannedPageSize)
        var page = TaskPage(tasks: [], next: nil, missing: [])
        for _ in 0..<APILimits.scannedPages {
            let part = await service.tasks.tasks(matching: scan)
            page.tasks += await keep(part.tasks)
            page.missing = Set(page.missing + part.missing).sorted()
            page.next = part.next
            if page.tasks.count > query.limit {
                page.tasks.removeLast(page.tasks.count - query.limit)
                page.next = page.tasks.last?.id
            }
            guard page.tasks.count < query.limit, let next = part.next else { return page }
            // The owners have used up their search budget for one request.
            if part.searchedUntil != nil { break }
            scan.before = next
        }
        page.searchedUntil = page.next
        return page
    }

    /// Returns the tasks that match `query` and that a client can complete or fail now.
    func tasksAwaitingApproval(_ query: TaskQuery) async -> TaskPage {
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
    /// Whether a client can complete or fail this task now. Signals, files and the marker of an incomplete workflow are
    /// also `apus.wait` tasks, but do not await approval.
    fileprivate var isAwaitingApproval: Bool {
        guard status == .blocked, spec.isExternalWait, !spec.storesValue, !spec.isGate else { return false }
        let needed = min(Int(spec.dependencies.needed ?? .max), parents.count)
        let completed = parents.count { $0?.end == .completed }
        return completed >= needed || spec.dependencies.onFailure == .run && parents.allSatisfy { $0 != nil }
    }
}

extension APILimits {
    /// The maximum number of pages that one filtered request scans. `scannedPageSize` is their minimum size.
    static let scannedPages = 25
    static let scannedPageSize = 200
}

import ApusAPIModel
import ApusPrimitives
import Foundation

/// The last 8 or more characters of a task or workflow ID, as the dashboard shows them.
///
/// The start of an ID is not accepted. It is a timestamp that all tasks of the same minute share, so it could select another
/// task once the intended one has expired.
struct ShortID {
    struct Candidate {
        var id: TaskID
        var summary: String
    }

    /// The result of searching the cluster for a short ID.
    struct Matches {
        var candidates: [Candidate] = []
        /// Nodes that could not be searched.
        var missing: Set<String> = []
    }

    let suffix: String

    init?(_ text: String) {
        guard text.wholeMatch(of: /[0-9a-fA-F-]{8,35}/) != nil else { return nil }
        suffix = text.lowercased()
    }

    /// Returns the ID of the only match. Throws if there are none or several, or if a node that was not searched could
    /// hold another.
    ///
    /// - Parameter noun: The kind of object that was searched for, such as `task`.
    func uniqueMatch(from matches: Matches, noun: String) throws(CommandFailure) -> TaskID {
        let list = matches.candidates.map { "\n  \($0.id)  \($0.summary)" }.joined()
        guard matches.candidates.count < 2 else {
            throw CommandFailure("short ID \(suffix) is ambiguous; use one of these full IDs:" + list)
        }
        guard matches.missing.isEmpty else {
            throw CommandFailure(
                "cannot resolve short ID \(suffix) because \(matches.missing.sorted().joined(separator: ", ")) did not "
                    + "respond; try again, or use the full ID" + (list.isEmpty ? "" : "\nThe other nodes have:" + list))
        }
        guard let match = matches.candidates.first else {
            throw CommandFailure(
                "no \(noun) has an ID that ends in \(suffix); a short ID is the last 8 characters of the ID, and a \(noun) "
                    + "that finished long ago may need its full ID")
        }
        return match.id
    }
}

extension ClusterClient {
    /// Resolves a full or short ID to a task ID. The task routes also accept the ID of a workflow, so workflows are
    /// searched too.
    func resolveTaskID(_ text: String) async throws -> TaskID {
        if let id = TaskID(text) { return id }
        let short = try parseShortID(text, noun: "task")
        var matches = try await findTasks(endingIn: short, at: "/api/tasks")
        let workflows = try await findWorkflows(endingIn: short)
        matches.candidates += workflows.candidates
        matches.missing.formUnion(workflows.missing)
        return try short.uniqueMatch(from: matches, noun: "task")
    }

    func resolveWorkflowID(_ text: String) async throws -> TaskID {
        if let id = TaskID(text) { return id }
        let short = try parseShortID(text, noun: "workflow")
        return try short.uniqueMatch(from: try await findWorkflows(endingIn: short), noun: "workflow")
    }

    /// Searches for tasks whose ID ends in the short ID.
    ///
    /// - Parameter path: A route that lists tasks.
    func findTasks(endingIn short: ShortID, at path: String) async throws -> ShortID.Matches {
        try await searchAllPages(path, for: short, as: TaskListDocument.self) {
            ShortID.Candidate(id: $0.id, summary: "task \(truncateText($0.taskType, to: 40)), \(statusText($0.status))")
        }
    }

    private func findWorkflows(endingIn short: ShortID) async throws -> ShortID.Matches {
        try await searchAllPages("/api/workflows", for: short, as: WorkflowListDocument.self) {
            ShortID.Candidate(
                id: $0.id, summary: "workflow \(truncateText($0.name ?? "without a name", to: 40)), \($0.status)")
        }
    }

    /// Searches all pages of a list. The text search also matches metadata and errors, so a second match may be on the
    /// last page.
    private func searchAllPages<Page: ListPage>(
        _ path: String, for short: ShortID, as type: Page.Type, _ describe: (Page.Item) -> ShortID.Candidate
    ) async throws -> ShortID.Matches {
        let filter = [URLQueryItem(name: "text", value: short.suffix)]
        var matches = ShortID.Matches()
        var cursor: TaskID?
        do {
            repeat {
                let found = try await fetchPage(path, filter, limit: Limits.pageTasks, after: cursor, as: type).document
                matches.candidates += found.items.map(describe).filter { $0.id.description.hasSuffix(short.suffix) }
                matches.missing.formUnion(found.missing)
                cursor = found.nextCursor
            } while cursor != nil
        } catch var failure as CommandFailure where failure.problem != nil {
            // A token may be allowed to read one task without being allowed to list tasks.
            failure.message = "cannot resolve short ID \(short.suffix), so use the full ID: \(failure.message)"
            throw failure
        }
        return matches
    }

    private func parseShortID(_ text: String, noun: String) throws(CommandFailure) -> ShortID {
        guard let short = ShortID(text) else {
            throw CommandFailure(
                "`\(truncateText(text, to: 60))` is not a \(noun) ID; expected a UUID such as 01980f4e-5b6a-7c3d-8e9f-0123456789ab, "
                    + "or its last 8 characters")
        }
        return short
    }
}

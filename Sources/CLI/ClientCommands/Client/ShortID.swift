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

    /// Returns the ID of the only match. Throws if there is no match, if there are several, or if some node could not
    /// be searched and so may hold a further match.
    ///
    /// - Parameter objectKind: The kind of object that was searched for, such as `task`.
    func requireUniqueMatch(in matches: Matches, objectKind: String) throws(CommandFailure) -> TaskID {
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
                "no \(objectKind) has an ID that ends in \(suffix); a short ID is the last 8 characters of the ID, and a \(objectKind) "
                    + "that finished long ago may need its full ID")
        }
        return match.id
    }
}

extension ClusterClient {
    /// Resolves a full or short ID to a task ID. The task routes also accept the ID of a workflow, so workflows are
    /// searched too.
    func resolveTaskID(fullOrShort text: String) async throws -> TaskID {
        if let id = TaskID(text) { return id }
        let shortID = try parseShortID(text, objectKind: "task")
        var matches = try await findTasks(withIDEndingIn: shortID, listPath: "/api/tasks")
        let workflows = try await findWorkflows(withIDEndingIn: shortID)
        matches.candidates += workflows.candidates
        matches.missing.formUnion(workflows.missing)
        return try shortID.requireUniqueMatch(in: matches, objectKind: "task")
    }

    func resolveWorkflowID(fullOrShort text: String) async throws -> TaskID {
        if let id = TaskID(text) { return id }
        let shortID = try parseShortID(text, objectKind: "workflow")
        return try shortID.requireUniqueMatch(
            in: try await findWorkflows(withIDEndingIn: shortID), objectKind: "workflow")
    }

    /// Searches for tasks whose ID ends in the short ID.
    ///
    /// - Parameter path: A route that lists tasks.
    func findTasks(withIDEndingIn shortID: ShortID, listPath path: String) async throws -> ShortID.Matches {
        try await searchAllPages(path, for: shortID, as: TaskListDocument.self) {
            ShortID.Candidate(
                id: $0.id, summary: "task \(truncateText($0.taskType, to: 40)), \(statusDisplayText($0.status))")
        }
    }

    private func findWorkflows(withIDEndingIn shortID: ShortID) async throws -> ShortID.Matches {
        try await searchAllPages("/api/workflows", for: shortID, as: WorkflowListDocument.self) {
            ShortID.Candidate(
                id: $0.id, summary: "workflow \(truncateText($0.name ?? "without a name", to: 40)), \($0.status)")
        }
    }

    /// Searches every page of a list for IDs that end in the short ID. One page is not enough: the server's text search
    /// also returns items whose metadata or error contains the text, so the ID matches can be on any page.
    private func searchAllPages<Page: ListPage>(
        _ path: String, for shortID: ShortID, as type: Page.Type, _ makeCandidate: (Page.Item) -> ShortID.Candidate
    ) async throws -> ShortID.Matches {
        let filter = [URLQueryItem(name: "text", value: shortID.suffix)]
        var matches = ShortID.Matches()
        var cursor: TaskID?
        do {
            repeat {
                let found = try await fetchPage(path, filter: filter, limit: Limits.pageTasks, after: cursor, as: type)
                    .document
                matches.candidates += found.items.map(makeCandidate).filter {
                    $0.id.description.hasSuffix(shortID.suffix)
                }
                matches.missing.formUnion(found.missing)
                cursor = found.nextCursor
            } while cursor != nil
        } catch var failure as CommandFailure where failure.problem != nil {
            // Suggest the full ID, because an API token may be allowed to read one task but not to list tasks.
            failure.message = "cannot resolve short ID \(shortID.suffix), so use the full ID: \(failure.message)"
            throw failure
        }
        return matches
    }

    private func parseShortID(_ text: String, objectKind: String) throws(CommandFailure) -> ShortID {
        guard let shortID = ShortID(text) else {
            throw CommandFailure(
                "`\(truncateText(text, to: 60))` is not a \(objectKind) ID; expected a UUID such as 01980f4e-5b6a-7c3d-8e9f-0123456789ab, "
                    + "or its last 8 characters")
        }
        return shortID
    }
}

import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Parses the query parameters that filter task lists.
extension API {
    static let metadataPrefix = "metadata."
    /// The filters that every route takes which lists, cancels, retries or purges tasks, besides `metadata.KEY`.
    static let commonFilters = [
        "queue", "task_type", "fairness_key", "ordering_key", "schedule", "workflow", "error", "group", "text", "since",
        "until", "created_after", "created_before",
    ]
    static let taskFilters = ["status", "waiting"] + commonFilters
    static let deadLetterFilters = commonFilters + ["age"]

    func parseTaskQuery(_ parameters: [String: String]) throws(Problem) -> TaskQuery {
        var query = TaskQuery(
            queue: try parseNameFilter(named: "queue", in: parameters),
            taskType: try parseNameFilter(named: "task_type", in: parameters))
        if let name = parameters["schedule"] {
            guard NodeName.isValid(name) else {
                throw Problem.invalid(at: "?schedule", "\(nameRule), got \(quoted(name))")
            }
            query.schedule = name
        }
        for name in parameters["status"]?.split(separator: ",", omittingEmptySubsequences: false) ?? [] {
            guard let status = TaskStatus.allCases.first(where: { $0.name == name || $0.displayName == name }) else {
                let names = TaskStatus.statusFilterValues(for: TaskStatus.allCases).joined(separator: ", ")
                throw Problem.invalid(at: "?status", "must be one or more of \(names), got \(quoted(name))")
            }
            query.statuses.insert(status)
        }
        try readPagination(parameters, into: &query)
        try readSubmissionTimeRange(parameters, into: &query)
        try readMetadataFilters(parameters, into: &query)
        try readSearchFilters(parameters, into: &query)
        query.scanLimit = Limits.searchScanLimit
        return query
    }

    /// Reads the filters by text, keys, error, IDs, wait reason and workflow into `query`.
    private func readSearchFilters(_ parameters: [String: String], into query: inout TaskQuery) throws(Problem) {
        func parseParameter<Value>(named name: String, expectedFormat: String, using parse: (String) -> Value?)
            throws(Problem)
            -> Value?
        {
            guard let text = parameters[name] else { return nil }
            guard let value = parse(text) else {
                throw Problem.invalid(at: "?\(name)", "must be \(expectedFormat), got \(quoted(text))")
            }
            return value
        }
        let text = try parseParameter(named: "text", expectedFormat: "at most \(Limits.searchedTextBytes) bytes") {
            $0.utf8.count <= Limits.searchedTextBytes ? $0 : nil
        }
        query.text = text == "" ? nil : text
        func parseKey(named name: String, maxBytes: Int) throws(Problem) -> String? {
            try parseParameter(named: name, expectedFormat: "1 to \(maxBytes) bytes long") {
                (1...maxBytes).contains($0.utf8.count) ? $0 : nil
            }
        }
        query.fairnessKey = try parseKey(named: "fairness_key", maxBytes: Limits.fairnessKeyBytes)
        query.orderingKey = try parseKey(named: "ordering_key", maxBytes: Limits.keyBytes)
        query.error = try parseParameter(named: "error", expectedFormat: "at most \(Limits.errorFilterBytes) bytes") {
            $0.utf8.count <= Limits.errorFilterBytes ? $0 : nil
        }
        query.searchesPayloads =
            try parseParameter(named: "in", expectedFormat: "payload") { $0 == "payload" ? query.text != nil : nil }
            ?? false
        query.ids = try parseTaskIDs(parameters["ids"])
        let reasons = WaitReason.allCases.map(\.name).joined(separator: ", ")
        query.waiting = try parseParameter(named: "waiting", expectedFormat: "one of \(reasons)") {
            WaitReason(name: $0)
        }
        query.workflow = try parseParameter(named: "workflow", expectedFormat: "a workflow ID (a UUID)") { TaskID($0) }
        query.group = try parseParameter(named: "group", expectedFormat: "an error group ID (8 hexadecimal digits)") {
            ErrorGroupID($0)
        }
    }

    /// Returns the value of a queue or task type filter, or nil if the parameter is absent. Throws if the value is too
    /// long for any task to match.
    func parseNameFilter(named parameter: String, in parameters: [String: String]) throws(Problem) -> String? {
        guard let name = parameters[parameter], name.utf8.count > Limits.nameBytes else { return parameters[parameter] }
        throw Problem.invalid(at: "?\(parameter)", "must be at most \(Limits.nameBytes) bytes, got \(quoted(name))")
    }

    /// Reads the `metadata.KEY=VALUE` filters into `query`, one per key.
    func readMetadataFilters(_ parameters: [String: String], into query: inout TaskQuery) throws(Problem) {
        for (name, value) in parameters.indexSorted(by: { $0.key < $1.key }) where name.hasPrefix(Self.metadataPrefix) {
            let key = String(name.dropFirst(Self.metadataPrefix.count))
            guard (1...Limits.metadataKeyBytes).contains(key.utf8.count) else {
                throw Problem.invalid(
                    at: "?" + Self.metadataPrefix,
                    "must be followed by a key of 1 to \(Limits.metadataKeyBytes) bytes, as in metadata.customer=7")
            }
            guard value.utf8.count <= Limits.metadataValueBytes else {
                throw Problem.invalid(at: "?\(name)", "must be at most \(Limits.metadataValueBytes) bytes")
            }
            query.labels.append(TaskSpec.Label(key: key, value: value))
        }
        guard query.labels.count <= Limits.metadataEntries else {
            throw Problem.invalid(
                at: "?" + Self.metadataPrefix, "must not appear more than \(Limits.metadataEntries) times")
        }
    }

    /// Reads the range of submission times into `query`.
    func readSubmissionTimeRange(_ parameters: [String: String], into query: inout TaskQuery) throws(Problem) {
        func parameterNameInRequest(canonicalName name: String, alias: String) throws(Problem) -> String {
            guard parameters[alias] != nil else { return name }
            guard parameters[name] == nil else {
                throw Problem.invalid(at: "?\(alias)", "is an alias of \(name); set only one of them")
            }
            return alias
        }
        let range = try parseTimeRange(
            parameters, startParameter: try parameterNameInRequest(canonicalName: "since", alias: "created_after"),
            endParameter: try parameterNameInRequest(canonicalName: "until", alias: "created_before"))
        query.since = range.since
        guard let end = range.until else { return }
        let first = TaskID(firstAt: end)
        query.before = min(query.before ?? first, first)
    }

    /// Parses a time range from two query parameters. The start is inclusive and the end is exclusive. A bound is nil
    /// if its parameter is absent.
    func parseTimeRange(
        _ parameters: [String: String], startParameter: String = "since", endParameter: String = "until"
    ) throws(Problem) -> (since: Timestamp?, until: Timestamp?) {
        let start = try parseTimestampParameter(named: startParameter, in: parameters)
        let end = try parseTimestampParameter(named: endParameter, in: parameters)
        if let start, let end, end <= start {
            throw Problem.invalid(at: "?\(endParameter)", "must be later than \(startParameter) (\(start.rfc3339))")
        }
        return (start, end)
    }

    func parseTimestampParameter(named name: String, in parameters: [String: String]) throws(Problem) -> Timestamp? {
        guard let text = parameters[name] else { return nil }
        // An unescaped plus sign in the query may have been decoded as a space.
        guard let time = Timestamp(rfc3339: text) ?? Timestamp(rfc3339: text.replacing(" ", with: "+")) else {
            throw Problem.invalid(
                at: "?\(name)", "must be an RFC 3339 timestamp such as \(clock().rfc3339), got \(quoted(text))")
        }
        return time
    }

    /// Throws for a filter that would match every task, as when a script's variable is unset.
    func rejectEmptyFilters(ofBulkAction parameters: [String: String]) throws(Problem) {
        for name in ["text", "error"] where parameters[name] == "" {
            throw Problem.invalid(at: "?\(name)", "must not be empty; use `all` to select everything")
        }
    }

    /// Parses the filters of a task list, except that `since` and `until` refer to the time of failure.
    func parseDeadLetterQuery(_ parameters: [String: String]) throws(Problem) -> TaskQuery {
        var query = try parseTaskQuery(parameters.filter { $0.key != "since" && $0.key != "until" })
        (query.statuses, query.scanLimit) = ([.failed], nil)
        if let age = parameters["age"] {
            guard let seconds = Double(age), (0...Double(Limits.horizonSeconds)).contains(seconds) else {
                throw Problem.invalid(
                    at: "?age", "must be from 0 to \(Limits.horizonSeconds) seconds, got \(quoted(age))")
            }
            query.age = .milliseconds(Int64((seconds * 1000).rounded()))
        }
        let range = try parseTimeRange(parameters)
        query.endedSince = range.since
        query.endedBefore = range.until
        return query
    }
}

extension TaskStatus {
    /// Returns the values that a `status` filter accepts for these statuses.
    static func statusFilterValues(for statuses: [TaskStatus]) -> [String] {
        statuses.flatMap { $0.displayName == $0.name ? [$0.name] : [$0.displayName, $0.name] }
    }
}

extension Operation.Parameter {
    /// Returns the OpenAPI definitions of the `since` and `until` query parameters.
    ///
    /// - Parameter filteredItems: A phrase for the descriptions, such as "tasks that finished".
    static func timeRangeParameters(describing filteredItems: String) -> [Self] {
        [
            .query("since", Schemas.time, "Only \(filteredItems) at or after this time."),
            .query("until", Schemas.time, "Only \(filteredItems) before this time."),
        ]
    }

    static func submissionTimeParameters(describing pluralNoun: String) -> [Self] {
        timeRangeParameters(describing: "\(pluralNoun) submitted") + [
            .query("created_after", Schemas.time, "Alias of `since`."),
            .query("created_before", Schemas.time, "Alias of `until`."),
        ]
    }
}

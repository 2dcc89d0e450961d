import Logging

/// Reads and writes the `StepLog`.
extension AttemptState {
    private static let maxInlineBytes = 3 << 10

    private var log: StepLog { steps?.log ?? StepLog() }

    /// Downloads the files, once. `name` is the step that needs them.
    func loadSteps(for name: String) async throws {
        guard steps?.log.isLoaded == false else { return }
        try await inOrder(failingAs: "step \"\(name)\" cannot read the results of earlier steps") {
            try await $0.download()
        }
    }

    /// Returns once all changes so far are durable. Concurrent steps share a request.
    ///
    /// - Parameter subject: Names the change in errors.
    func saveSteps(subject: String) async throws {
        try await inOrder(failingAs: "\(subject) cannot be saved") { [needed = log.version] state in
            guard state.log.savedVersion < needed else { return }
            let (checkpoint, version) = try await state.makeCheckpoint(idleTime: .zero, waitCounts: [:])
            try await state.store(checkpoint)
            state.steps?.log.savedVersion = version
        }
    }

    func saveStepFailuresAtEnd() async {
        guard log.hasUnsavedFailures else { return }
        do { try await saveSteps(subject: "the failures of the steps") } catch {
            // The attempt keeps its own error. A failure that was not removed is replayed once more, and removed then.
            attempt.logger.warning("cannot update the checkpoint", metadata: ["reason": "\(error)"])
        }
    }

    /// Returns a checkpoint whose files outlive a suspension.
    func stepsCheckpoint(forSuspensionOf delay: Duration?, waitCounts: [String: Int]) async throws -> RawJSON {
        try await inOrder(failingAs: "the step results cannot be saved before the wait") {
            try await $0.makeCheckpoint(idleTime: max(delay ?? StepFiles.maxLifetime, .zero), waitCounts: waitCounts)
                .json
        }
    }

    private func download() async throws {
        guard !log.isLoaded, let file = log.file else { return }
        let entries = try await StepFiles(attempt: attempt).download(file)
        steps?.log.addOlder(entries)
        steps?.log.isLoaded = true
    }

    /// Moves entries to files if necessary. Returns the checkpoint, and a version of the log that it fully contains.
    private func makeCheckpoint(idleTime: Duration, waitCounts: [String: Int]) async throws -> (
        json: RawJSON, version: Int
    ) {
        let lifetime = min(StepFiles.lifetime + idleTime, StepFiles.maxLifetime)
        let neededTime = min(idleTime + StepFiles.lifetime / 2, StepFiles.maxLifetime)
        if let file = log.file,
            file.expires < (await attempt.client.cluster.unixMilliseconds) / 1000 + neededTime.components.seconds
        {
            // Nodes cannot extend the lifetime of a file, so the whole chain is uploaded again.
            try await download()
            try await moveToFiles(log.allEntries, after: nil, lifetime: lifetime)
        }
        func checkpoint(with entries: [StepLog.Entry]) throws -> RawJSON {
            try storedForm(of: log.checkpoint(with: entries), waitCounts: waitCounts)
        }
        // Concurrent steps may add entries during an upload. Those wait for the next checkpoint.
        let (inline, version) = (log.inline, log.version)
        if case let whole = try checkpoint(with: inline), inline.isEmpty || whole.data.count <= Self.maxInlineBytes {
            return (whole, version)
        }
        let required = inline.filter { $0.key.section != .timeline }
        func checkpointIfFitting(with entries: [StepLog.Entry]) throws -> RawJSON? {
            let json = try checkpoint(with: entries)
            return json.data.count <= Self.maxInlineBytes ? json : nil
        }
        if log.omitsTimeline, let json = try checkpointIfFitting(with: required) { return (json, version) }
        do {
            try await moveToFiles(inline, after: log.file, lifetime: lifetime)
            return (try checkpoint(with: []), version)
        } catch  where error is Refused || error is Unavailable {
            steps?.log.omitsTimeline = true
            if let json = try checkpointIfFitting(with: required) { return (json, version) }
            // A restricted token cannot store files, and a long error message is no reason to fail the task.
            guard (error as? Refused)?.status == 403,
                let abridged = try checkpointIfFitting(with: required.map(\.abridged))
            else { throw error }
            return (abridged, version)
        }
    }

    private func moveToFiles(_ entries: [StepLog.Entry], after previous: StepLog.FileLink?, lifetime: Duration)
        async throws
    {
        let file = try await StepFiles(attempt: attempt).upload(entries, after: previous, lifetime: lifetime)
        steps?.log.move(entries, to: file)
    }

    /// Converts errors to `AttemptFailure`, so that the task type's `isFinal` cannot turn an outage into a dead letter.
    private func inOrder<Value: Sendable>(
        failingAs problem: String, _ requests: @escaping @Sendable (isolated AttemptState) async throws -> Value
    ) async throws -> Value {
        do {
            return try await inOrder(requests)
        } catch let error as Unavailable {
            throw AttemptFailure(type: "step_storage_unavailable", message: "\(problem): \(error)")
        } catch let error as Refused where error.status == 404 || error.status == 410 {
            let message =
                "\(problem): the file of step results has expired or is lost (\(error)). Submit the task again"
            throw AttemptFailure(type: "steps_lost", message: message, isRetryable: false)
        } catch let error as Refused {
            let hint = """
                . Results beyond 3 KiB in total are stored in files: return less data, or give the worker a token that \
                is not restricted to queues or task types
                """
            throw AttemptFailure(
                type: "step_storage_refused", message: "\(problem): \(error)\(error.status == 403 ? hint : "")",
                isRetryable: ![400, 403, 413, 422].contains(error.status))
        }
    }
}

extension StepLog.Entry {
    fileprivate var abridged: Self {
        // Dropped: the decoding error of a removed failure, which is short already.
        guard key.section == .failures, let record = try? value.decode(StepFailureRecord.self) else { return self }
        return Self(key: key, value: record.abridged.json)
    }
}

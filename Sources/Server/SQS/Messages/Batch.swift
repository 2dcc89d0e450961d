import ApusPrimitives

/// The entries of a batch request, each of which succeeds or fails independently.
struct Batch {
    let entries: [SQSValue]
    private var ids: [String] = []

    init(_ call: SQSCall) throws(SQSError) {
        entries = try call.parameters.elements("Entries")
        guard !entries.isEmpty else {
            throw SQSError(
                prefixed: "EmptyBatchRequest",
                "There should be at least one \(call.actionName)RequestEntry in the request.")
        }
        guard entries.count <= Limits.sqsBatchEntries else {
            throw SQSError(
                prefixed: "TooManyEntriesInBatchRequest",
                "Maximum number of entries per request are \(Limits.sqsBatchEntries). You have sent \(entries.count).")
        }
        for entry in entries {
            guard let id = try entry.text("Id"), id.isSQSIdentifier, id.utf8.count <= Limits.sqsNameBytes else {
                throw SQSError(
                    prefixed: "InvalidBatchEntryId",
                    "A batch entry id can only contain alphanumeric characters, hyphens and underscores. It can be at most 80 letters long."
                )
            }
            guard !ids.contains(id) else { throw SQSError(prefixed: "BatchEntryIdsNotDistinct", "Id \(id) repeated.") }
            ids.append(id)
        }
    }

    /// Returns the response for one result per entry. If the cluster was unavailable for all entries, throws that
    /// error, because SDKs retry only whole requests.
    func response(for results: [Result<SQSValue?, SQSError>]) throws(SQSError) -> SQSValue {
        var (successful, failed, serverErrors): ([SQSValue], [SQSValue], [SQSError]) = ([], [], [])
        for (id, result) in zip(ids, results) {
            switch result {
            case .success(let value):
                var members = [SQSValue.Member(name: "Id", value: .text(id))]
                if case .object(let more)? = value { members += more }
                successful.append(.object(members))
            case .failure(let error):
                if !error.isSenderFault { serverErrors.append(error) }
                failed.append(
                    SQSValue([
                        "Id": .text(id), "SenderFault": .flag(error.isSenderFault), "Code": .text(error.code),
                        "Message": .text(error.message),
                    ]))
            }
        }
        if serverErrors.count == ids.count, let error = serverErrors.first { throw error }
        return SQSValue(["Successful": .list(successful), "Failed": .list(failed)])
    }
}

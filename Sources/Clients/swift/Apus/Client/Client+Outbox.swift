import Foundation

/// The values of a new row of the table `apus_outbox`.
///
/// Insert the row in the same database transaction as your own changes. A relay submits the task once that
/// transaction has committed.
///
///     let row = try client.outboxRow(for: SendInvoice(order: 7))
///     try await database.query(
///         "INSERT INTO apus_outbox (key, ordering_key, task) VALUES (\(row.key), \(row.orderingKey), \(row.task))")
public struct OutboxRow: Hashable, Sendable {
    /// The column `key`: a random idempotency key, which the relay uses unless the task has its own.
    public let key: String
    /// The column `ordering_key`.
    public let orderingKey: String?
    /// The column `task`: the submission as JSON.
    public let task: String
}

extension Client {
    /// The limits that nodes enforce.
    private static let maxPayloadBytes = 1 << 20, maxMetadataEntries = 16

    /// Returns the outbox row that submits a task. It applies the client's codec, and sends no request.
    ///
    /// - Throws: `Refused` if the payload is too large, so that the transaction can still be rolled back.
    public func outboxRow<Parameters: TaskParameters>(for parameters: Parameters, options: TaskOptions = TaskOptions())
        throws -> OutboxRow
    {
        var options = options.merging(defaults: Parameters.options)
        let orderingKey = options.orderingKey.take()
        let metadata = options.metadata ?? [:]
        // With the caller's own idempotency key, a trace ID would make a repeated submission conflict with the first one.
        if let trace = TracePropagation.headers["traceparent"], options.idempotencyKey == nil,
            metadata.count < Self.maxMetadataEntries
        {
            options.metadata = metadata.merging(["traceparent": trace]) { own, _ in own }
        }
        let task = RawJSON(unchecked: try encodingTasks(in: Submission(parameters, options).encodedJSON()))
        if let size = task["payload"]?.data.count, size > Self.maxPayloadBytes {
            throw Refused(
                status: 413, detail: "the payload is \(size) bytes as JSON, and the limit is \(Self.maxPayloadBytes)")
        }
        return OutboxRow(key: UUID().uuidString.lowercased(), orderingKey: orderingKey, task: task.description)
    }
}

import ApusAPIModel
import ApusAPIReports
import ApusPrimitives

extension QueueDocument {
    /// The name that the queue's users know. An SQS name such as `Orders` is not a valid name in the API.
    var displayName: String { settings.sqsName ?? name }
}

extension ClusterClient {
    /// Returns the API's name of the queue with this display name, or else `name`.
    func resolveQueueName(_ name: String) async -> String {
        // An SQS name is kept if it is still valid with the prefix of its task type.
        guard !NodeName.isValid(name) || !NodeName.isValid("sqs." + name) else { return name }
        return await knownQueues().first { $0.displayName == name }?.name ?? name
    }

    /// Returns the display names of the queues, by their names in the API. It sends a request only for SQS messages.
    func queueDisplayNames(for tasks: [TaskDocument]) async -> [String: String] {
        guard tasks.contains(where: \.isSQSMessage) else { return [:] }
        return Dictionary(await knownQueues().map { ($0.name, $0.displayName) }) { first, _ in first }
    }

    private func knownQueues() async -> [QueueDocument] {
        // Dropped: the error, as for a token that may not list queues, because the names in the API work too.
        (try? await request(.get, "/api/queues", as: QueuesDocument.self).0.queues) ?? []
    }
}

extension TaskDocument {
    var isSQSMessage: Bool { taskType == "sqs." + queue }
}

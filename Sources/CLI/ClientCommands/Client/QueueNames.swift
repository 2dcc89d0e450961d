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
        // Dropped: the error from listing queues, because the request that uses the name reports its own.
        let queues = try? await request(.get, "/api/queues", as: QueuesDocument.self).0.queues
        return queues?.first { $0.displayName == name }?.name ?? name
    }
}

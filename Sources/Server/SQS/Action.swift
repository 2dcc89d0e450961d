import ApusViews

/// An operation of the SQS API.
struct Action {
    /// The caller's access key needs one of these scopes.
    let scopes: TokenScopes
    /// Returns nil if the action has no result.
    let perform: (SQSCall) async throws(SQSError) -> SQSValue?
    /// Whether the action can change or remove a queue, and is therefore written to the audit log.
    private(set) var isAudited: Bool

    private init(_ scopes: TokenScopes, _ perform: @escaping (SQSCall) async throws(SQSError) -> SQSValue?) {
        self.scopes = scopes
        self.perform = perform
        isAudited = scopes == .admin
    }

    init(named name: String) throws(SQSError) {
        let client: TokenScopes = [.submit, .work]
        switch name {
        case "SendMessage": self.init(.submit, MessageSender.sendMessage)
        case "SendMessageBatch": self.init(.submit, MessageSender.sendMessageBatch)
        case "ReceiveMessage": self.init(.work, MessageReceiver.receiveMessage)
        case "DeleteMessage": self.init(.work, ReceiptActions.deleteMessage)
        case "DeleteMessageBatch": self.init(.work, ReceiptActions.deleteMessageBatch)
        case "ChangeMessageVisibility": self.init(.work, ReceiptActions.changeVisibility)
        case "ChangeMessageVisibilityBatch": self.init(.work, ReceiptActions.changeVisibilityBatch)
        case "GetQueueUrl": self.init(client, QueueQueries.getQueueURL)
        case "GetQueueAttributes": self.init(client, QueueQueries.getQueueAttributes)
        case "ListQueues": self.init(client, QueueQueries.listQueues)
        case "ListQueueTags": self.init(client, QueueQueries.listQueueTags)
        case "ListDeadLetterSourceQueues": self.init(client, QueueQueries.listDeadLetterSourceQueues)
        case "CreateQueue":
            // Many clients call this at every start. The action itself requires `admin` if the queue is new.
            self.init(client, QueueChanges.createQueue)
            isAudited = true
        case "DeleteQueue": self.init(.admin, QueueChanges.deleteQueue)
        case "PurgeQueue": self.init(.admin, QueueChanges.purgeQueue)
        case "SetQueueAttributes": self.init(.admin, QueueChanges.setQueueAttributes)
        case "TagQueue": self.init(.admin, QueueChanges.tagQueue)
        case "UntagQueue": self.init(.admin, QueueChanges.untagQueue)
        case "StartMessageMoveTask": self.init(.admin, MoveActions.start)
        case "CancelMessageMoveTask": self.init(.admin, MoveActions.cancel)
        case "ListMessageMoveTasks":
            self.init(.admin, MoveActions.list)
            isAudited = false
        case "AddPermission", "RemovePermission":
            throw .unsupported("Apus has no IAM policies; restrict an access key with `apus tokens create NAME --aws`.")
        default: throw SQSError("InvalidAction", "The action \(quoted(name)) is not valid for this endpoint.")
        }
    }
}

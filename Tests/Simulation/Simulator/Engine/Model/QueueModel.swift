/// The rules of SQS queues and of limits per key as the manual states them, without ledgers, nodes or real time.
struct QueueModel {
    enum Queue: String, CaseIterable {
        case deadLetters = "dead"
        /// A standard queue whose name Apus does not allow. It can have a redrive policy.
        case plain = "Plain_Queue"
        case fifo = "ordered.fifo"
        /// A standard queue with a concurrency limit per key.
        case limited
    }

    struct Message {
        let body: String
        let group: String
        var queue: Queue
        var receiveCount = 0
        /// The receipt handles of this cluster's deliveries, oldest first.
        var handles: [String] = []
        /// The visibility timeout of the latest delivery, or `.none` if the message is visible.
        var visibility = ModelTimer.none

        var isInFlight: Bool { visibility != .none }
    }

    static let maxReceiveCount = 2

    /// The stored messages, oldest first.
    var messages: [Message] = []
    var hasRedrivePolicy = false
    var keyConcurrency = 1
    private var deduplicationIDs: Set<String> = []

    var hasShortTimers: Bool { messages.contains(where: \.visibility.isShort) }

    mutating func send(_ message: Message, deduplicationID: String) {
        if message.queue != .fifo || deduplicationIDs.insert(deduplicationID).inserted { messages.append(message) }
    }

    /// Receives every message that the queue may deliver now, and returns their indices.
    mutating func receiveAll(from queue: Queue, visibility: ModelTimer) -> [Int] {
        var received: [Int] = []
        for index in messages.indices where messages[index].queue == queue && !messages[index].isInFlight {
            let group = messages.indices.filter {
                messages[$0].queue == queue && messages[$0].group == messages[index].group
            }
            if queue == .fifo, group.first != index { continue }
            if queue == .limited, group.count(where: { messages[$0].isInFlight }) >= keyConcurrency { continue }
            if queue == .plain, hasRedrivePolicy, messages[index].receiveCount >= Self.maxReceiveCount {
                (messages[index].queue, messages[index].handles) = (.deadLetters, [])
                continue
            }
            messages[index].receiveCount += 1
            messages[index].visibility = visibility
            received.append(index)
        }
        return received
    }

    func isCurrent(_ handle: String, ofMessageAt index: Int) -> Bool {
        messages[index].isInFlight && messages[index].handles.last == handle
    }

    /// Deletes a message, and returns whether the cluster must accept the handle.
    mutating func delete(messageAt index: Int, handle: String) -> Bool {
        guard messages[index].queue != .fifo || isCurrent(handle, ofMessageAt: index) else { return false }
        messages.remove(at: index)
        return true
    }

    mutating func purge(_ queue: Queue) { messages.removeAll { $0.queue == queue } }

    /// A new FIFO queue does not know the deduplication IDs of a deleted one.
    mutating func recreateFIFOQueue() {
        purge(.fifo)
        deduplicationIDs = []
    }

    mutating func fireShortTimers() {
        for index in messages.indices where messages[index].visibility.isShort { messages[index].visibility = .none }
    }

    /// Makes all messages visible, because a cluster that was restored from a backup has no leases.
    mutating func dropAllLeases() {
        for index in messages.indices { (messages[index].visibility, messages[index].handles) = (.none, []) }
    }
}

public import ApusPrimitives
public import ApusViews

// Encodes the cluster settings and settings changes. A queue with one setting takes about 10 bytes plus its name.

extension ByteWriter {
    public mutating func writeClusterSettings(_ value: ClusterSettings) {
        writeUInt8(value.copies)
        writeArray(value.queues) { $0.writeQueueSettings($1) }
        writeArray(value.subscriptions) { $0.writeSubscription($1) }
        writeArray(value.schedules) { $0.writeScheduleSettings($1) }
        writeArray(value.applied) { writer, change in
            writer.writeUInt64(change.id)
            writer.writeUInt8(change.rejection?.rawValue ?? 0)
        }
        writeField(1, value.types, unlessEqualTo: []) { writer, types in
            writer.writeArray(types) { $0.writeTypeSettings($1) }
        }
        // Mark the field as essential, so that decoders cannot skip it. A node that skipped the apps would drop them
        // from the cluster settings when it proposes the next cluster view.
        if !value.apps.isEmpty {
            writeField(2, isEssential: true) { $0.writeArray(value.apps) { $0.writeAppSettings($1) } }
        }
        // Decoders must not skip this field, because a node that ignored the tokens would accept unauthenticated
        // clients.
        if value.usesTokens {
            writeField(3, isEssential: true) { writer in
                writer.writeBool(value.requiresTokens)
                writer.writeArray(value.tokens) { $0.writeAPITokenSettings($1) }
            }
        }
        // Decoders must not skip this field, because a node that ignored the flag would accept unauthenticated peers.
        if value.requiresClusterKey { writeField(4, isEssential: true) { $0.writeBool(true) } }
        // Mark the field as essential, so that decoders cannot skip it. The feature level determines which kinds of
        // ledger entries nodes may write, so a node that does not support the field cannot read the ledgers.
        if value.featureLevel > 0 { writeField(5, isEssential: true) { $0.writeVarint(value.featureLevel) } }
        writeField(6, value.idempotencyScopeChanges, unlessEqualTo: [:]) { writer, changes in
            writer.writeArray(Array(changes).indexSorted { $0.key < $1.key }) { writer, change in
                writer.writeString(change.key)
                writer.writeTimestamp(change.value)
            }
        }
        writeEndOfFields()
    }

    private mutating func writeTypeSettings(_ value: TypeSettings) {
        writeString(value.name)
        writeField(1, value.endpoint) { $0.writeString($1) }
        writeField(2, value.concurrency) { $0.writeVarint(UInt64($1)) }
        writeField(3, value.breaker) { $0.writeBreaker($1) }
        writeEndOfFields()
    }

    private mutating func writeBreaker(_ value: TypeSettings.Breaker) {
        writeVarint(UInt64(value.failures))
        writeVarint(UInt64(value.cooldown))
    }

    private mutating func writeTypeField(_ value: TypeField) {
        switch value {
        case .endpoint(let value):
            writeUInt8(1)
            writeOptional(value) { $0.writeString($1) }
        case .concurrency(let value):
            writeUInt8(2)
            writeOptional(value) { $0.writeVarint(UInt64($1)) }
        case .breaker(let value):
            writeUInt8(3)
            writeOptional(value) { $0.writeBreaker($1) }
        }
    }

    private mutating func writeSubscription(_ value: Subscription) {
        writeString(value.name)
        writeString(value.pattern.text)
        writeByteString(value.task)
        writeEndOfFields()
    }

    private mutating func writeQueueSettings(_ value: QueueSettings) {
        writeString(value.name)
        writeBool(value.isPaused)
        writeOptional(value.maxLength) { $0.writeVarint(UInt64($1)) }
        writeOptional(value.maxBytes) { $0.writeVarint($1) }
        writeOptional(value.maxRetries) { $0.writeVarint(UInt64($1)) }
        writeOptional(value.retry) { $0.writeRetryPolicy($1) }
        writeOptional(value.timeout) { $0.writeVarint(UInt64($1)) }
        writeVarint(UInt64(value.weight))
        writeOptional(value.rate) { $0.writeVarint(UInt64($1)) }
        writeOptional(value.concurrency) { $0.writeVarint(UInt64($1)) }
        writeField(1, value.perKey.concurrency) { $0.writeVarint(UInt64($1)) }
        writeField(2, value.perKey.rate) { $0.writeVarint(UInt64($1)) }
        writeField(3, value.sqs) { $0.writeSQSQueueSettings($1) }
        writeEndOfFields()
    }

    public mutating func writeSettingsChange(_ value: SettingsChange) {
        writeUInt64(value.id)
        writeUInt64(value.view)
        writeSettingsOperation(value.operation)
    }

    private mutating func writeSettingsOperation(_ operation: SettingsOperation) {
        switch operation {
        case .queue(let name, let fields):
            writeUInt8(1)
            writeString(name)
            writeArray(fields) { $0.writeQueueField($1) }
        case .subscribe(let value):
            writeUInt8(8)
            writeSubscription(value)
        case .unsubscribe(let name):
            writeUInt8(9)
            writeString(name)
        case .schedule(let schedule):
            writeUInt8(10)
            writeScheduleSettings(schedule)
        case .deleteSchedule(let name):
            writeUInt8(11)
            writeString(name)
        case .type(let name, let fields):
            writeUInt8(12)
            writeString(name)
            writeArray(fields) { $0.writeTypeField($1) }
        case .app(let declaration):
            writeUInt8(13)
            writeAppDeclaration(declaration)
        case .deleteApp(let name):
            writeUInt8(14)
            writeString(name)
        case .addToken(let token):
            writeUInt8(15)
            writeAPITokenSettings(token)
        case .revokeToken(let name):
            writeUInt8(16)
            writeString(name)
        case .requireTokens(let isRequired):
            writeUInt8(17)
            writeBool(isRequired)
        case .unlessLockingOut(let operation, let time, let isAlwaysRequired):
            writeUInt8(22)
            writeTimestamp(time)
            writeBool(isAlwaysRequired)
            writeSettingsOperation(operation)
        case .requireClusterKey(let requiresKey):
            writeUInt8(20)
            writeBool(requiresKey)
        case .featureLevel(let number):
            writeUInt8(21)
            writeVarint(number)
        case .idempotencyScopeChange(let queues, let time):
            writeUInt8(23)
            writeArray(queues) { $0.writeString($1) }
            writeTimestamp(time)
        }
    }

    mutating func writeQueueField(_ value: QueueField) {
        switch value {
        case .isPaused(let value):
            writeUInt8(1)
            writeBool(value)
        case .maxLength(let value):
            writeUInt8(2)
            writeOptional(value) { $0.writeVarint(UInt64($1)) }
        case .maxBytes(let value):
            writeUInt8(9)
            writeOptional(value) { $0.writeVarint($1) }
        case .maxRetries(let value):
            writeUInt8(3)
            writeOptional(value) { $0.writeVarint(UInt64($1)) }
        case .retry(let value):
            writeUInt8(4)
            writeOptional(value) { $0.writeRetryPolicy($1) }
        case .timeout(let value):
            writeUInt8(5)
            writeOptional(value) { $0.writeVarint(UInt64($1)) }
        case .weight(let value):
            writeUInt8(6)
            writeOptional(value) { $0.writeVarint(UInt64($1)) }
        case .rate(let value):
            writeUInt8(7)
            writeOptional(value) { $0.writeVarint(UInt64($1)) }
        case .concurrency(let value):
            writeUInt8(8)
            writeOptional(value) { $0.writeVarint(UInt64($1)) }
        case .keyConcurrency(let value):
            writeUInt8(10)
            writeOptional(value) { $0.writeVarint(UInt64($1)) }
        case .keyRate(let value):
            writeUInt8(11)
            writeOptional(value) { $0.writeVarint(UInt64($1)) }
        case .sqs(let change):
            writeUInt8(12)
            writeSQSQueueChange(change)
        }
    }
}

extension ByteReader {
    /// Reads the cluster settings without validating them. `readView` validates the whole view.
    public mutating func readClusterSettings() throws(WireError) -> ClusterSettings {
        var settings = ClusterSettings(
            copies: try readUInt8(),
            queues: try readArray(upTo: Limits.configuredQueues, "queues") { (reader) throws(WireError) in
                try reader.readQueueSettings()
            },
            subscriptions: try readArray(upTo: Limits.subscriptions, "subscriptions") { (reader) throws(WireError) in
                try reader.readSubscription()
            },
            schedules: try readArray(upTo: Limits.schedules, "schedules") { (reader) throws(WireError) in
                try reader.readScheduleSettings()
            },
            applied: try readArray(upTo: Limits.appliedChanges, "changes of settings") { (reader) throws(WireError) in
                let id = try reader.readUInt64()
                let code = try reader.readUInt8()
                if code == 0 { return AppliedChange(id: id) }
                guard let rejection = SettingsRejection(rawValue: code) else { throw .invalid("rejection of a change") }
                return AppliedChange(id: id, rejection: rejection)
            })
        try readFields { (reader, number) throws(WireError) in
            switch number {
            case 1:
                settings.types = try reader.readArray(upTo: Limits.configuredTypes, "task types") {
                    (reader) throws(WireError) in try reader.readTypeSettings()
                }
            case 2:
                settings.apps = try reader.readArray(upTo: Limits.apps, "apps") { (reader) throws(WireError) in
                    try reader.readAppSettings()
                }
            case 3:
                settings.requiresTokens = try reader.readBool()
                settings.tokens = try reader.readArray(upTo: Limits.tokens, "tokens") { (reader) throws(WireError) in
                    try reader.readAPITokenSettings()
                }
            case 4: settings.requiresClusterKey = try reader.readBool()
            case 5: settings.featureLevel = try reader.readBoundedVarint(upTo: Limits.featureLevel, "feature level")
            case 6:
                let count = try reader.readCount(upTo: Limits.configuredQueues, "queues")
                for _ in 0..<count {
                    let queue = try reader.readQueueName()
                    settings.idempotencyScopeChanges[queue] = try reader.readTimestamp()
                }
            default: return false
            }
            return true
        }
        return settings
    }

    private mutating func readTypeSettings() throws(WireError) -> TypeSettings {
        var type = TypeSettings(name: try readTaskType())
        try readFields { (reader, number) throws(WireError) in
            switch number {
            case 1: type.endpoint = try reader.readString(upTo: Limits.urlBytes, "endpoint")
            case 2: type.concurrency = try reader.readVarint32("concurrency")
            case 3: type.breaker = try reader.readBreaker()
            default: return false
            }
            return true
        }
        return type
    }

    private mutating func readBreaker() throws(WireError) -> TypeSettings.Breaker {
        TypeSettings.Breaker(
            failures: try readVarint32("failures"), cooldown: try readVarint32("circuit breaker cooldown"))
    }

    private mutating func readTypeField() throws(WireError) -> TypeField {
        switch try readUInt8() {
        case 1:
            .endpoint(
                try readOptionalString(upTo: Limits.urlBytes, "endpoint"))
        case 2: .concurrency(try readOptionalNumber("concurrency"))
        case 3: .breaker(try readOptional { (reader) throws(WireError) in try reader.readBreaker() })
        default: throw .invalid("setting of a task type")
        }
    }

    private mutating func readSubscription() throws(WireError) -> Subscription {
        let name = try readSettingName("subscription")
        guard let pattern = TopicPattern(try readString(upTo: Limits.topicBytes, "topic")) else {
            throw .invalid("topic")
        }
        let task = try readByteString(upTo: Limits.subscribedTaskBytes, "task")
        try skipFields()
        return Subscription(name: name, pattern: pattern, task: task)
    }

    private mutating func readQueueSettings() throws(WireError) -> QueueSettings {
        var queue = QueueSettings(name: try readQueueName())
        queue.isPaused = try readBool()
        queue.maxLength = try readOptionalNumber("length")
        queue.maxBytes = try readOptionalByteLimit()
        queue.maxRetries = try readOptionalNumber("retries")
        queue.retry = try readOptionalRetryPolicy()
        queue.timeout = try readOptionalNumber("timeout")
        queue.weight = UInt16(try readBoundedVarint(upTo: UInt64(Limits.queueWeight), "weight"))
        queue.rate = try readOptionalNumber("rate")
        queue.concurrency = try readOptionalNumber("concurrency")
        try readFields { reader, number throws(WireError) in
            switch number {
            case 1: queue.perKey.concurrency = try reader.readVarint32("concurrency per key")
            case 2: queue.perKey.rate = try reader.readVarint32("rate per key")
            case 3: queue.sqs = try reader.readSQSQueueSettings()
            default: return false
            }
            return true
        }
        return queue
    }

    public mutating func readSettingsChange() throws(WireError) -> SettingsChange {
        SettingsChange(id: try readUInt64(), view: try readUInt64(), operation: try readSettingsOperation())
    }

    private mutating func readSettingsOperation() throws(WireError) -> SettingsOperation {
        let tag = try readUInt8()
        guard tag == 22 else { return try readPlainSettingsOperation(tag: tag) }
        let (time, isAlwaysRequired) = (try readTimestamp(), try readBool())
        return .unlessLockingOut(
            try readPlainSettingsOperation(tag: try readUInt8()), at: time, areTokensAlwaysRequired: isAlwaysRequired)
    }

    private mutating func readPlainSettingsOperation(tag: UInt8) throws(WireError) -> SettingsOperation {
        switch tag {
        case 1:
            .queue(
                try readQueueName(),
                try readQueueFields(upTo: Limits.fieldsPerChange, "settings"))
        case 8: .subscribe(try readSubscription())
        case 9: .unsubscribe(try readSettingName("subscription"))
        case 10: .schedule(try readScheduleSettings())
        case 11: .deleteSchedule(try readSettingName("schedule"))
        case 12:
            .type(
                try readTaskType(),
                try readArray(upTo: Limits.fieldsPerChange, "settings") { (reader) throws(WireError) in
                    try reader.readTypeField()
                })
        case 13: .app(try readAppDeclaration())
        case 14: .deleteApp(try readSettingName("app"))
        case 15: .addToken(try readAPITokenSettings())
        case 16: .revokeToken(try readSettingName("token"))
        case 17: .requireTokens(try readBool())
        case 20: .requireClusterKey(try readBool())
        case 21: .featureLevel(try readBoundedVarint(upTo: Limits.featureLevel, "feature level"))
        case 23:
            // One app declaration can remove the limits of all queues, and add them to as many others.
            .idempotencyScopeChange(
                queues: try readArray(upTo: 2 * Limits.configuredQueues, "queues") { (reader) throws(WireError) in
                    try reader.readQueueName()
                }, at: try readTimestamp())
        default: throw .invalid("operation on the settings")
        }
    }

    mutating func readQueueField() throws(WireError) -> QueueField {
        switch try readUInt8() {
        case 1: .isPaused(try readBool())
        case 2: .maxLength(try readOptionalNumber("length"))
        case 9: .maxBytes(try readOptionalByteLimit())
        case 3: .maxRetries(try readOptionalNumber("retries"))
        case 4: .retry(try readOptionalRetryPolicy())
        case 5: .timeout(try readOptionalNumber("timeout"))
        case 6: .weight(try readOptionalNumber("weight"))
        case 7: .rate(try readOptionalNumber("rate"))
        case 8: .concurrency(try readOptionalNumber("concurrency"))
        case 10: .keyConcurrency(try readOptionalNumber("concurrency per key"))
        case 11: .keyRate(try readOptionalNumber("rate per key"))
        case 12: .sqs(try readSQSQueueChange())
        default: throw .invalid("setting of a queue")
        }
    }

    mutating func readQueueFields(upTo limit: Int, _ fieldName: String) throws(WireError) -> [QueueField] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in try reader.readQueueField() }
    }

    private mutating func readQueueName() throws(WireError) -> String { try readSettingName("queue") }

    mutating func readSettingName(_ fieldName: String) throws(WireError) -> String {
        let name = try readString(upTo: Limits.nameBytes, fieldName)
        guard NodeName.isValid(name) else { throw .invalid(fieldName) }
        return name
    }

    private mutating func readOptionalNumber<Value: FixedWidthInteger & UnsignedInteger>(
        _ fieldName: String
    ) throws(WireError) -> Value? {
        try readOptional { (reader) throws(WireError) in
            Value(try reader.readBoundedVarint(upTo: UInt64(Value.max), fieldName))
        }
    }

    private mutating func readOptionalByteLimit() throws(WireError) -> UInt64? {
        try readOptionalBoundedVarint(upTo: Limits.queueBytes, "bytes")
    }

    private mutating func readOptionalRetryPolicy() throws(WireError) -> RetryPolicy? {
        try readOptional { (reader) throws(WireError) in try reader.readRetryPolicy() }
    }
}

extension Limits {
    /// The maximum number of settings in one change.
    static let fieldsPerChange = 32
}

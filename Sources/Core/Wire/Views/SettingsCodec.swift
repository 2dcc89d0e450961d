import ApusPrimitives
public import ApusViews

// Settings of the cluster, and what is to change in them. A queue with one setting takes its name and about 10 bytes.

extension ByteWriter {
    public mutating func clusterSettings(_ value: ClusterSettings) {
        uint8(value.copies)
        array(value.queues) { $0.queueSettings($1) }
        array(value.subscriptions) { $0.subscription($1) }
        array(value.schedules) { $0.scheduleSettings($1) }
        array(value.applied) { writer, change in
            writer.uint64(change.id)
            writer.uint8(change.refusal?.rawValue ?? 0)
        }
        field(1, value.types, unless: []) { writer, types in writer.array(types) { $0.typeSettings($1) } }
        // Who does not know them would make the next view without them.
        if !value.apps.isEmpty { field(2, isEssential: true) { $0.array(value.apps) { $0.appSettings($1) } } }
        // Who skipped them would let everybody in.
        if value.tellsOfTokens {
            field(3, isEssential: true) { writer in
                writer.bool(value.requiresTokens)
                writer.array(value.tokens) { $0.tokenSettings($1) }
            }
        }
        // Who does not know it would let everybody in.
        if value.isSealed { field(4, isEssential: true) { $0.bool(true) } }
        // Who does not know it cannot read the ledgers.
        if value.vocabulary > 0 { field(5, isEssential: true) { $0.varint(value.vocabulary) } }
        endFields()
    }

    private mutating func typeSettings(_ value: TypeSettings) {
        string(value.name)
        field(1, value.endpoint) { $0.string($1) }
        field(2, value.concurrency) { $0.varint(UInt64($1)) }
        field(3, value.breaker) { $0.breaker($1) }
        endFields()
    }

    private mutating func breaker(_ value: TypeSettings.Breaker) {
        varint(UInt64(value.failures))
        varint(UInt64(value.rest))
    }

    private mutating func typeField(_ value: TypeField) {
        switch value {
        case .endpoint(let value):
            uint8(1)
            optional(value) { $0.string($1) }
        case .concurrency(let value):
            uint8(2)
            optional(value) { $0.varint(UInt64($1)) }
        case .breaker(let value):
            uint8(3)
            optional(value) { $0.breaker($1) }
        }
    }

    private mutating func subscription(_ value: Subscription) {
        string(value.name)
        string(value.pattern.text)
        byteString(value.task)
        endFields()
    }

    private mutating func queueSettings(_ value: QueueSettings) {
        string(value.name)
        bool(value.isPaused)
        optional(value.maxLength) { $0.varint(UInt64($1)) }
        optional(value.maxBytes) { $0.varint($1) }
        optional(value.maxRetries) { $0.varint(UInt64($1)) }
        optional(value.retry) { $0.retryPolicy($1) }
        optional(value.timeout) { $0.varint(UInt64($1)) }
        varint(UInt64(value.weight))
        optional(value.rate) { $0.varint(UInt64($1)) }
        optional(value.concurrency) { $0.varint(UInt64($1)) }
        endFields()
    }

    public mutating func settingsChange(_ value: SettingsChange) {
        uint64(value.id)
        uint64(value.view)
        switch value.operation {
        case .queue(let name, let fields):
            uint8(1)
            string(name)
            array(fields) { $0.queueField($1) }
        case .subscribe(let value):
            uint8(8)
            subscription(value)
        case .unsubscribe(let name):
            uint8(9)
            string(name)
        case .schedule(let schedule):
            uint8(10)
            scheduleSettings(schedule)
        case .deleteSchedule(let name):
            uint8(11)
            string(name)
        case .type(let name, let fields):
            uint8(12)
            string(name)
            array(fields) { $0.typeField($1) }
        case .app(let declaration):
            uint8(13)
            appDeclaration(declaration)
        case .deleteApp(let name):
            uint8(14)
            string(name)
        case .addToken(let token):
            uint8(15)
            tokenSettings(token)
        case .revokeToken(let name):
            uint8(16)
            string(name)
        case .requireTokens(let isRequired):
            uint8(17)
            bool(isRequired)
        case .seal(let isSealed):
            uint8(20)
            bool(isSealed)
        case .vocabulary(let number):
            uint8(21)
            varint(number)
        }
    }

    mutating func queueField(_ value: QueueField) {
        switch value {
        case .isPaused(let value):
            uint8(1)
            bool(value)
        case .maxLength(let value):
            uint8(2)
            optional(value) { $0.varint(UInt64($1)) }
        case .maxBytes(let value):
            uint8(9)
            optional(value) { $0.varint($1) }
        case .maxRetries(let value):
            uint8(3)
            optional(value) { $0.varint(UInt64($1)) }
        case .retry(let value):
            uint8(4)
            optional(value) { $0.retryPolicy($1) }
        case .timeout(let value):
            uint8(5)
            optional(value) { $0.varint(UInt64($1)) }
        case .weight(let value):
            uint8(6)
            optional(value) { $0.varint(UInt64($1)) }
        case .rate(let value):
            uint8(7)
            optional(value) { $0.varint(UInt64($1)) }
        case .concurrency(let value):
            uint8(8)
            optional(value) { $0.varint(UInt64($1)) }
        }
    }
}

extension ByteReader {
    /// Not yet validated: `view` does that for the whole.
    public mutating func clusterSettings() throws(WireError) -> ClusterSettings {
        var settings = ClusterSettings(
            copies: try uint8(),
            queues: try array(upTo: Limits.configuredQueues, "queues") { (reader) throws(WireError) in
                try reader.queueSettings()
            },
            subscriptions: try array(upTo: Limits.subscriptions, "subscriptions") { (reader) throws(WireError) in
                try reader.subscription()
            },
            schedules: try array(upTo: Limits.schedules, "schedules") { (reader) throws(WireError) in
                try reader.scheduleSettings()
            },
            applied: try array(upTo: Limits.appliedChanges, "changes of settings") { (reader) throws(WireError) in
                let id = try reader.uint64()
                let code = try reader.uint8()
                if code == 0 { return AppliedChange(id: id) }
                guard let refusal = SettingsRefusal(rawValue: code) else { throw .invalid("refusal of a change") }
                return AppliedChange(id: id, refusal: refusal)
            })
        try fields { (reader, number) throws(WireError) in
            switch number {
            case 1:
                settings.types = try reader.array(upTo: Limits.configuredTypes, "task types") {
                    (reader) throws(WireError) in try reader.typeSettings()
                }
            case 2:
                settings.apps = try reader.array(upTo: Limits.apps, "apps") { (reader) throws(WireError) in
                    try reader.appSettings()
                }
            case 3:
                settings.requiresTokens = try reader.bool()
                settings.tokens = try reader.array(upTo: Limits.tokens, "tokens") { (reader) throws(WireError) in
                    try reader.tokenSettings()
                }
            case 4: settings.isSealed = try reader.bool()
            case 5: settings.vocabulary = try reader.number(upTo: Limits.vocabulary, "vocabulary")
            default: return false
            }
            return true
        }
        return settings
    }

    private mutating func typeSettings() throws(WireError) -> TypeSettings {
        var type = TypeSettings(name: try taskType())
        try fields { (reader, number) throws(WireError) in
            switch number {
            case 1: type.endpoint = try reader.string(upTo: Limits.urlBytes, "endpoint")
            case 2: type.concurrency = try reader.varint32("concurrency")
            case 3: type.breaker = try reader.breaker()
            default: return false
            }
            return true
        }
        return type
    }

    private mutating func breaker() throws(WireError) -> TypeSettings.Breaker {
        TypeSettings.Breaker(failures: try varint32("failures"), rest: try varint32("circuit breaker cooldown"))
    }

    private mutating func typeField() throws(WireError) -> TypeField {
        switch try uint8() {
        case 1:
            .endpoint(
                try optional { (reader) throws(WireError) in try reader.string(upTo: Limits.urlBytes, "endpoint") })
        case 2: .concurrency(try optionalNumber("concurrency"))
        case 3: .breaker(try optional { (reader) throws(WireError) in try reader.breaker() })
        default: throw .invalid("setting of a task type")
        }
    }

    private mutating func subscription() throws(WireError) -> Subscription {
        let name = try settingName("subscription")
        guard let pattern = TopicPattern(try string(upTo: Limits.topicBytes, "topic")) else { throw .invalid("topic") }
        let task = try byteString(upTo: Limits.subscribedTaskBytes, "task")
        try skipFields()
        return Subscription(name: name, pattern: pattern, task: task)
    }

    private mutating func queueSettings() throws(WireError) -> QueueSettings {
        var queue = QueueSettings(name: try queueName())
        queue.isPaused = try bool()
        queue.maxLength = try optionalNumber("length")
        queue.maxBytes = try optionalBytes()
        queue.maxRetries = try optionalNumber("retries")
        queue.retry = try optionalRetry()
        queue.timeout = try optionalNumber("timeout")
        queue.weight = UInt16(try number(upTo: UInt64(Limits.queueWeight), "weight"))
        queue.rate = try optionalNumber("rate")
        queue.concurrency = try optionalNumber("concurrency")
        try skipFields()
        return queue
    }

    public mutating func settingsChange() throws(WireError) -> SettingsChange {
        SettingsChange(id: try uint64(), view: try uint64(), operation: try settingsOperation())
    }

    private mutating func settingsOperation() throws(WireError) -> SettingsOperation {
        switch try uint8() {
        case 1:
            .queue(
                try queueName(),
                try array(upTo: Limits.fieldsPerChange, "settings") { (reader) throws(WireError) in
                    try reader.queueField()
                })
        case 8: .subscribe(try subscription())
        case 9: .unsubscribe(try settingName("subscription"))
        case 10: .schedule(try scheduleSettings())
        case 11: .deleteSchedule(try settingName("schedule"))
        case 12:
            .type(
                try taskType(),
                try array(upTo: Limits.fieldsPerChange, "settings") { (reader) throws(WireError) in
                    try reader.typeField()
                })
        case 13: .app(try appDeclaration())
        case 14: .deleteApp(try settingName("app"))
        case 15: .addToken(try tokenSettings())
        case 16: .revokeToken(try settingName("token"))
        case 17: .requireTokens(try bool())
        case 20: .seal(try bool())
        case 21: .vocabulary(try number(upTo: Limits.vocabulary, "vocabulary"))
        default: throw .invalid("operation on the settings")
        }
    }

    mutating func queueField() throws(WireError) -> QueueField {
        switch try uint8() {
        case 1: .isPaused(try bool())
        case 2: .maxLength(try optionalNumber("length"))
        case 9: .maxBytes(try optionalBytes())
        case 3: .maxRetries(try optionalNumber("retries"))
        case 4: .retry(try optionalRetry())
        case 5: .timeout(try optionalNumber("timeout"))
        case 6: .weight(try optionalNumber("weight"))
        case 7: .rate(try optionalNumber("rate"))
        case 8: .concurrency(try optionalNumber("concurrency"))
        default: throw .invalid("setting of a queue")
        }
    }

    private mutating func queueName() throws(WireError) -> String { try settingName("queue") }

    mutating func settingName(_ what: String) throws(WireError) -> String {
        let name = try string(upTo: Limits.nameBytes, what)
        guard NodeName.isValid(name) else { throw .invalid(what) }
        return name
    }

    private mutating func optionalNumber<Value: FixedWidthInteger & UnsignedInteger>(
        _ field: String
    ) throws(WireError) -> Value? {
        try optional { (reader) throws(WireError) in Value(try reader.number(upTo: UInt64(Value.max), field)) }
    }

    private mutating func optionalBytes() throws(WireError) -> UInt64? {
        try optional { (reader) throws(WireError) in try reader.number(upTo: Limits.queueBytes, "bytes") }
    }

    private mutating func optionalRetry() throws(WireError) -> RetryPolicy? {
        try optional { (reader) throws(WireError) in try reader.retryPolicy() }
    }
}

extension Limits {
    /// Settings that one change names.
    static let fieldsPerChange = 32
}

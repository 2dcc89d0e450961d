import ApusPrimitives

extension View {
    /// A 64-bit FNV-1a hash of the view's content, identical on every machine and in every release that knows the same
    /// fields. Nodes with the same view number and digest agree on the view.
    public var digest: UInt64 {
        var hash = StableHash()
        hash.mix(number)
        hash.mix(cluster.high)
        hash.mix(cluster.low)
        hash.mix(members) { hash, member in
            hash.mix(member.id.name.rawValue)
            hash.mix(member.id.generation.rawValue)
            for address in [member.profile.gossip, member.profile.peer, member.profile.http] {
                hash.mix(address.host)
                hash.mix(UInt64(address.port))
            }
            hash.mix(member.profile.disk.rawValue)
            hash.mix(member.profile.store.rawValue)
            hash.mix(UInt64(member.profile.slots))
            hash.mix(member.isDraining ? 1 : 0)
        }
        hash.mix(voters) { $0.mix($1) }
        hash.mix(ledgers) { hash, ledger in
            hash.mix(UInt64(ledger.id.rawValue))
            hash.mix(ledger.term.rawValue)
            hash.mix(ledger.primary)
            hash.mix(ledger.secondaries) { $0.mix($1) }
            hash.mix(ledger.founder)
        }
        hash.mix(UInt64(nextLedger.rawValue))
        let (ordering, idempotency) = (shardsOfOneKind(isOrdering: true), shardsOfOneKind(isOrdering: false))
        for kind in ordering == idempotency ? [ordering] : [ordering, idempotency] {
            hash.mix(kind.ledgers) { $0.mix(UInt64($1.rawValue)) }
            hash.mix(kind.moves) { hash, move in
                hash.mix(UInt64(move.shard.number))
                hash.mix(UInt64(move.to.rawValue))
            }
        }
        hash.mix(settings)
        hash.mix(losses) { hash, loss in
            hash.mix(UInt64(loss.ledger.rawValue))
            hash.mix(loss.primary.rawValue)
            hash.mix(loss.view)
        }
        hash.mix(exits) { hash, exit in
            hash.mix(exit.name.rawValue)
            hash.mix(exit.generation.rawValue)
        }
        hash.mix(tieMarker)
        return hash.value
    }
}

/// A 64-bit FNV-1a (Fowler, Noll, Vo) hasher. Variable-length values are prefixed with their length.
private struct StableHash {
    private(set) var value: UInt64 = 0xCBF2_9CE4_8422_2325

    mutating func mix(byte: UInt8) {
        value ^= UInt64(byte)
        value = value &* 0x0000_0100_0000_01B3
    }

    mutating func mix(_ number: UInt64) {
        for shift in stride(from: 56, through: 0, by: -8) {
            mix(byte: UInt8(truncatingIfNeeded: number >> UInt64(shift)))
        }
    }

    mutating func mix(_ text: String) {
        mix(UInt64(text.utf8.count))
        for byte in text.utf8 { mix(byte: byte) }
    }

    mutating func mix(_ bytes: [UInt8]) {
        mix(UInt64(bytes.count))
        for byte in bytes { mix(byte: byte) }
    }

    mutating func mix(_ settings: ClusterSettings) {
        mix(UInt64(settings.copies))
        mix(settings.queues) { $0.mix($1) }
        mix(settings.subscriptions) { hash, subscription in
            hash.mix(subscription.name)
            hash.mix(subscription.pattern.text)
            hash.mix(subscription.task)
        }
        mix(settings.schedules) { $0.mix($1) }
        // Skips newer settings when they are empty, so that the digest matches that of releases without those settings.
        if !settings.types.isEmpty { mix(settings.types) { $0.mix($1) } }
        if !settings.apps.isEmpty { mix(settings.apps) { $0.mix($1) } }
        if settings.usesTokens {
            mix(settings.requiresTokens ? 1 : 0)
            mix(settings.tokens) { $0.mix($1) }
        }
        if settings.requiresClusterKey { mix("sealed") }
        if settings.featureLevel > 0 { mix(settings.featureLevel) }
        mix(settings.applied) { hash, change in
            hash.mix(change.id)
            hash.mix(UInt64(change.rejection?.rawValue ?? 0))
        }
    }

    private mutating func mix(_ queue: QueueSettings) {
        mix(queue.name)
        mix(queue.isPaused ? 1 : 0)
        mix(queue.maxLength.map(UInt64.init))
        mix(queue.maxBytes)
        mix(queue.maxRetries.map(UInt64.init))
        mix(queue.retry == nil ? 0 : 1)
        if let retry = queue.retry {
            mix(UInt64(retry.backoff.rawValue))
            mix(UInt64(retry.base))
            mix(UInt64(retry.maximum))
            mix(UInt64(retry.jitter))
        }
        mix(queue.timeout.map(UInt64.init))
        mix(UInt64(queue.weight))
        mix(queue.rate.map(UInt64.init))
        mix(queue.concurrency.map(UInt64.init))
        if !queue.perKey.isEmpty {
            mix(queue.perKey.concurrency.map(UInt64.init))
            mix(queue.perKey.rate.map(UInt64.init))
        }
        guard let sqs = queue.sqs else { return }
        mix(sqs.name)
        mix(sqs.generation)
        mix(UInt64(bitPattern: sqs.createdAt.milliseconds))
        mix(UInt64(bitPattern: sqs.modifiedAt.milliseconds))
        for pairs in [sqs.attributes, sqs.tags] {
            mix(pairs.keys.indexSorted().flatMap { [$0, pairs[$0] ?? ""] }) { $0.mix($1) }
        }
    }

    private mutating func mix(_ type: TypeSettings) {
        mix(type.name)
        mix(type.endpoint.map { [$0] } ?? []) { $0.mix($1) }
        mix(type.concurrency.map(UInt64.init))
        mix(type.breaker.map { UInt64($0.failures) })
        mix(type.breaker.map { UInt64($0.cooldown) })
    }

    private mutating func mix(_ app: AppSettings) {
        mix(app.name)
        mix(app.types) { hash, type in
            hash.mix(type.name)
            hash.mix(type.defaults)
        }
        mix(app.queues) { hash, queue in
            // Hash the app's declared queue settings by applying them to a default `QueueSettings` value and hashing
            // that value.
            var settings = QueueSettings(name: queue.name)
            for field in queue.fields { settings.set(field) }
            hash.mix(settings)
        }
        mix(app.schedules) { hash, schedule in
            hash.mix(schedule.name)
            hash.mix(schedule.version)
        }
    }

    private mutating func mix(_ token: APITokenSettings) {
        mix(token.name)
        mix(token.digest)
        mix(UInt64(token.scopes.rawValue))
        mix(token.queues) { $0.mix($1) }
        mix(token.types) { $0.mix($1) }
        mix(token.rate.map(UInt64.init))
        mix(UInt64(bitPattern: token.createdAt.milliseconds))
        mix(token.expiresAt.map { UInt64(bitPattern: $0.milliseconds) })
        if let salt = token.accessKeySalt { mix(salt) }
    }

    private mutating func mix(_ schedule: ScheduleSettings) {
        mix(schedule.name)
        switch schedule.timing {
        case .cron(let text, let zone):
            mix(1)
            mix(text)
            mix(zone)
        case .interval(let milliseconds):
            mix(2)
            mix(milliseconds)
        }
        mix(UInt64(schedule.jitter))
        mix(UInt64(schedule.overlap.rawValue))
        mix(UInt64(schedule.catchUp.rawValue))
        mix(schedule.isPaused ? 1 : 0)
        mix(UInt64(schedule.inherited.rawValue))
        mix(schedule.task) { $0.mix(byte: $1) }
        mix(schedule.version)
        mix(UInt64(bitPattern: schedule.since.milliseconds))
        mix(UInt64(bitPattern: schedule.createdAt.milliseconds))
    }

    mutating func mix(_ number: UInt64?) { mix(number.map { [$0] } ?? []) { $0.mix($1) } }

    mutating func mix(_ holder: StoreHolder) {
        mix(holder.name.rawValue)
        mix(holder.store.rawValue)
    }

    mutating func mix<Element>(_ elements: [Element], _ mixElement: (inout StableHash, Element) -> Void) {
        mix(UInt64(elements.count))
        for element in elements { mixElement(&self, element) }
    }
}

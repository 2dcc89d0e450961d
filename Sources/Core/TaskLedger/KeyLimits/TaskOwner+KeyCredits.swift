public import ApusPrimitives

/// Passes usages and grants between the ledgers' limiters and the keys' homes. See `KeyLimitHome`.
///
/// The caller must deliver each report, and then its reply, exactly once and within their view, before it takes the next
/// report for the same home.
extension TaskOwner {
    /// Starts a new view. Call this before the view's settings and ledgers are installed.
    ///
    /// - Parameters:
    ///   - homesByShard: The home of each key shard.
    ///   - reportingLedgers: The ledgers that must report before this node grants credits.
    ///   - unconfirmed: The usages that were sent in the previous view without a reply. Their starts are reported again.
    public mutating func installKeyHomes(
        _ homesByShard: [NodeName], reportingLedgers: Set<LedgerID>, unconfirmed: [KeyUsage]
    ) {
        keyCredits.homesByShard = homesByShard
        keyCredits.home.beginView(awaiting: reportingLedgers)
        for usage in unconfirmed {
            guard let index = ledgerIndex(of: usage.ledger) else { continue }
            ledgers[index].keyLimiter.addUnreportedStarts(usage.starts, of: usage.key)
        }
        for index in ledgers.indices {
            ledgers[index].unreportedKeys = UnreportedKeys()
            ledgers[index].keyLimiter.keys.requestSweep()
        }
    }

    // MARK: As an owner

    /// Returns the next report for another node, without its view and number.
    public mutating func takeKeyReport(for home: NodeName) -> KeyReport {
        var report = KeyReport()
        report.obstacles = keyCredits.obstacles
        for index in ledgers.indices {
            let ledger = ledgers[index].primary.id
            // Each ledger gets a share of the report, so that a busy one cannot delay the others.
            for _ in 0..<(Limits.keysPerReport - report.usages.count) / (ledgers.count - index) {
                guard let key = ledgers[index].unreportedKeys.takeNextKey(for: home) else { break }
                report.usages.append(ledgers[index].keyLimiter.takeUsage(of: key, in: ledger))
            }
            if ledgers[index].unreportedKeys.isComplete(for: home) { report.completeLedgers.append(ledger) }
        }
        return report
    }

    public mutating func applyKeyGrants(_ grants: [KeyGrant]) {
        for grant in grants {
            guard let index = ledgerIndex(of: grant.ledger) else { continue }
            ledgers[index].keyLimiter.apply(grant)
        }
        // A usage replaces the home's count of credits, so all grants must be applied before the first one is reported.
        for grant in grants {
            if let index = ledgerIndex(of: grant.ledger) { rebalance(grant.key, inLedgerAt: index) }
        }
    }

    // MARK: As a home

    /// The other nodes that should send a report, because its reply would change their credits.
    public var ownersWithKeyGrants: [NodeName] { keyCredits.home.ownersWithGrants }

    public mutating func receive(_ report: KeyReport, from owner: NodeName, at now: Instant) -> [KeyGrant] {
        keyCredits.now = now
        keyCredits.home.setObstacles(report.obstacles, of: owner)
        for usage in report.usages { recordKeyUsage(usage, from: owner) }
        for ledger in report.completeLedgers { keyCredits.home.markComplete(ledger) }
        return keyCredits.home.takeGrants(for: owner)
    }

    mutating func recordKeyUsage(_ usage: KeyUsage, from owner: NodeName) {
        guard let limits = scheduler.limits.keyLimits[usage.key.queue] else { return }
        keyCredits.home.buckets.spendTokens(usage.starts, of: usage.key, limits: limits, at: keyCredits.now)
        keyCredits.home.record(usage, from: owner)
        allocateCredits(of: usage.key)
    }

    /// Decides a key's credits, and applies the decisions about this node's ledgers.
    mutating func allocateCredits(of key: LimitedKey) {
        guard let limits = scheduler.limits.keyLimits[key.queue] else { return }
        keyCredits.home.allocate(key, limits: limits, demand: &keyCredits.demand, on: me.name)
        applyKeyGrants(keyCredits.home.takeGrants(of: key, for: me.name))
    }

    var nextKeyRefill: Instant? { keyCredits.home.buckets.nextRefill }

    /// Refills at most `tasksPerSlice` token buckets. If more are due, `nextKeyRefill` stays in the past.
    mutating func refillKeyBuckets(at now: Instant) {
        for _ in 0..<settings.tasksPerSlice {
            guard let key = keyCredits.home.buckets.refillNextBucket(at: now, limits: scheduler.limits.keyLimits) else {
                return
            }
            allocateCredits(of: key)
        }
    }

    /// Returns why none of a key's tasks may start, or nil if one may. Only the key's home knows.
    public func shortage(of key: LimitedKey) -> CreditShortage? {
        guard let limits = scheduler.limits.keyLimits[key.queue] else { return nil }
        return home(of: key) == me.name ? keyCredits.home.shortage(of: key, limits: limits) : .noHome
    }
}

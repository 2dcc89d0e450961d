/// A condition under which a check is skipped or allowed to fail. The summary counts the runs in which each one applied,
/// and Protocol.md gives the reasons under the raw values.
enum Exemption: String, CaseIterable {
    case destroyedLedger = "destroyed-ledger"
    case forcedView = "forced-view"
    case destroyedWhileDeciding = "destroyed-in-view-change"
    case dataLoss = "data-loss"
    case historyGap = "history-gap"
    case repeatAfterFault = "repeat-after-fault"
    case workerRepeat = "worker-repeat"
    case falseExit = "false-exit"
    case clockJump = "clock-jump"
    case rejectedFiring = "rejected-firing"
    case replicaKeys = "replica-keys"
    case unstoppableAttempt = "unstoppable-attempt"
    case uncountedKey = "uncounted-key"
    case abandonedKey = "abandoned-key"
    case receivedKeys = "received-keys"
    case lostWithRedis = "lost-with-redis"
    case purged
    case lostResult = "lost-result"
    case diskError = "disk-error"
    case missingCopy = "missing-copy"
    case criticalMemory = "critical-memory"
    case shortOfRoom = "short-of-room"
    case avoidedNode = "avoided-node"
    case skippedDrill = "skipped-drill"
}

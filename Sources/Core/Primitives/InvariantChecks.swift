public import Synchronization

/// Checks a condition that only a bug in this program can make false, and traps if the condition is false.
///
/// Neither argument is evaluated unless `InvariantChecks.isEnabled` is set, so the condition must have no side effects.
/// Unlike `assert`, the check also runs in the simulator, which is a release build.
///
/// Never use this function to validate data from a peer, a client or a disk. Invalid input is an error to handle.
@inlinable @inline(__always)
public func invariant(
    _ condition: @autoclosure () -> Bool, _ message: @autoclosure () -> String, file: StaticString = #fileID,
    line: UInt = #line
) {
    if _slowPath(InvariantChecks.isEnabled), !condition() {
        InvariantChecks.reportViolationAndTrap(message(), file: file, line: line)
    }
}

/// The process-wide settings of `invariant(_:_:)`.
public enum InvariantChecks {
    // The initial value is a literal so that a read is a single load, without lazy initialization.
    #if DEBUG
    @usableFromInline static let enabledFlag = Atomic(true)
    #else
    @usableFromInline static let enabledFlag = Atomic(false)
    #endif
    private static let violationHandler = Mutex<(@Sendable (String) -> Void)?>(nil)

    /// Whether invariants are checked. True by default in debug builds, and set by the simulator.
    @inlinable public static var isEnabled: Bool {
        get { enabledFlag.load(ordering: .relaxed) }
        set { enabledFlag.store(newValue, ordering: .relaxed) }
    }

    /// Called with the message and source location of a violation, just before the process traps. The simulator uses
    /// this callback to report the failing seed.
    public static var onViolation: (@Sendable (String) -> Void)? {
        get { violationHandler.withLock { $0 } }
        set { violationHandler.withLock { $0 = newValue } }
    }

    @usableFromInline @inline(never)
    static func reportViolationAndTrap(_ message: String, file: StaticString, line: UInt) -> Never {
        onViolation?("\(message) (\(file):\(line))")
        fatalError("invariant violated: \(message)", file: file, line: line)
    }
}

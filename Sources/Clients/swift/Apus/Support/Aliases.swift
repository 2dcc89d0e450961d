// Former public names, kept so that existing programs still compile. They are not marked as deprecated, because a
// deprecation warning would break builds that treat warnings as errors.

/// An alias for `WaitTimedOut`.
public typealias StillOpen = WaitTimedOut

extension Handlers {
    /// An alias for `Middleware`.
    public typealias Around = Middleware
}

extension WorkflowBuilder {
    /// An alias for `CallbackEvent`.
    public typealias Occasion = CallbackEvent
}

extension RetryAfter {
    /// An alias for `delay`.
    public var rest: Duration { delay }
}

extension Later {
    /// An alias for `delay`.
    public var rest: Duration? { delay }
}

extension TaskOptions.RetryPolicy {
    /// An alias for `immediate`.
    public static var atOnce: Self { immediate }
}

extension Worker {
    /// An alias for `leaseDuration`.
    public var leaseTime: Duration {
        get { leaseDuration }
        set { leaseDuration = newValue }
    }

    /// An alias for `shutdownTimeout`.
    public var stopTime: Duration {
        get { shutdownTimeout }
        set { shutdownTimeout = newValue }
    }
}

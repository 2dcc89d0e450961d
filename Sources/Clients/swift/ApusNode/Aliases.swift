// Former public names, kept so that existing programs still compile.
extension NodeOptions {
    /// An alias for `redis`.
    public var registry: String? {
        get { redis }
        set { redis = newValue }
    }

    /// An alias for `isTrustedNetwork`.
    public var isOpen: Bool {
        get { isTrustedNetwork }
        set { isTrustedNetwork = newValue }
    }
}

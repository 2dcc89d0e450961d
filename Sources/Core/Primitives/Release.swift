/// The release version of this build of Apus.
public enum Release {
    /// The semantic version. Code written against one version works with all later versions that have the same major
    /// number.
    public static let version = "1.5.0"

    /// Whether this executable was compiled without optimization, which makes it many times slower.
    public static var isDebugBuild: Bool {
        #if DEBUG
        true
        #else
        false
        #endif
    }
}

/// What this program calls itself.
public enum Release {
    /// Semantic versioning: what is written against a version works with all later ones of the same first number.
    public static let version = "1.3.0"
}

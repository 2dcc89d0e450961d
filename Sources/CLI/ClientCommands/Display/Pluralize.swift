/// A count with its noun in the right number: `1 task`, `2 tasks`.
///
/// - Parameter plural: for nouns whose plural is not formed by adding `s`.
package func pluralize(_ count: some BinaryInteger, _ singular: String, plural: String? = nil) -> String {
    "\(count) " + (count == 1 ? singular : plural ?? singular + "s")
}

/// Returns the name that `text` is most likely a misspelling of, ignoring case, or nil if no name is close.
///
/// A name is close if its edit distance from `text` is less than its length, and at most a third of its length or 2,
/// whichever is greater. Ties go to the alphabetically first name.
public func nearestName(to text: String, among names: some Sequence<String>) -> String? {
    let input = Array(text.lowercased().utf8)
    // The edit distance takes time proportional to the product of the lengths, and `text` is untrusted.
    guard input.count <= 2 * Limits.nameBytes else { return nil }
    let best = names.map { (distance: editDistance(input, Array($0.lowercased().utf8)), name: $0) }.min {
        ($0.distance, $0.name) < ($1.distance, $1.name)
    }
    guard let best else { return nil }
    let length = best.name.utf8.count
    return best.distance <= max(2, length / 3) && best.distance < length ? best.name : nil
}

/// Returns the optimal string alignment distance: the Levenshtein distance, with a swap of adjacent characters counting
/// as one edit.
private func editDistance(_ a: [UInt8], _ b: [UInt8]) -> Int {
    var beforeLast = [Int](repeating: 0, count: b.count + 1)
    var last = Array(0...b.count)
    for i in 0..<a.count {
        var row = [i + 1]
        for j in 0..<b.count {
            var best = min(last[j] + (a[i] == b[j] ? 0 : 1), last[j + 1] + 1, row[j] + 1)
            if i > 0, j > 0, a[i] == b[j - 1], a[i - 1] == b[j] { best = min(best, beforeLast[j - 1] + 1) }
            row.append(best)
        }
        (beforeLast, last) = (last, row)
    }
    return last[b.count]
}

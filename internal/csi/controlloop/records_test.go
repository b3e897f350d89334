package controlloop

import "testing"

func TestRecordBelongsToOneObject(t *testing.T) {
	var records Records[int]
	*records.Of("a", "uid-1") = 7
	kept, other, successor := *records.Of("a", "uid-1"), *records.Of("b", "uid-1"), records.Of("a", "uid-2")
	if kept != 7 || other != 0 || *successor != 0 {
		t.Errorf("the object has %d, another %d and its successor %d; want 7, 0 and 0", kept, other, *successor)
	}
	*successor = 7
	if records.Forget("a"); *records.Of("a", "uid-2") != 0 {
		t.Error("the record outlives Forget")
	}
}

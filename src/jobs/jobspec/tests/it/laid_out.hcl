job "a" {
  group "g" { count = 1 }
  count       = 1
  name        = "x" # c1
  longer_name = "y" // c2
  b           = [1, 2, 3]
  c           = [1, 2]
  d           = { a = 1, b = 2 }
  e           = { a = 1 }
  f           = {}
  g = [
    1,
    2
  ]
  h = foo(1, 2)
  i = a.b.c
  j = a[0]
  k = !x
  l = -1
  m = 1 - 2
  n = a ? b : c
  o = "x${a + b}y"
  p = "${a}"
  q = a == b && c
  r = [for x in y : x]
  s = { for k, v in y : k => v }
  t = a.*.b
  u = a[*].b
  v = (1 + 2) * 3
  w = <<EOF
   hi
     ${x}
EOF
  x = <<-EOF
   hi
   EOF


  y = 1


  aa {
    b = 1
  }
  /* long
   comment */
  # lone
  // other
  z = f({
    a  = 1
    bb = 2
  })
  task "x" "y" {}
  fn = f(a...)
  aaa = [{
    x = 1
    }, {
    yy = 2
  }]
  neg = [-1, -2]
  nn  = a - b
  no  = (a)
  nm  = f(x)
  ob = {
    "a b" = 1
    c : 2
    d = 3,
  }
}
a        = 1
longname = <<EOF
x ${a + b} y
  ${f(1)}
EOF
bb       = 2
ccc      = 3 # one  
d        = 1 /* two */
e        = "a" /* x */ # z
ff = [                 # open
  1, 2,
-3]
tab = 1
g   = -a - -b
h   = a - 1
j   = (-1)
k   = [for x in [1, 2] : x if x > 1]
l   = "${x~}  ${~y}"
m   = "%{if a}b%{else}c%{endif}"
n   = a ? -1 : -2
o   = !a && !b
p   = { "x" = -1, y = "z", (a) = 1 }
q   = a["b"]["c"]
r   = a[0][1]
t   = f({ a = 1 })
u   = f([1])
v   = f("a", b)
w   = a % 2
x   = a * b / c
y   = "a\"b"
z   = a < b
aa  = a >= b
cc {}
dd { a = 1 }
ee "x" {
}
gg = [{ a = 1 }, { b = 2 }]
hh = a == -1
ii = a[-1]
jj = a && -b
kk = [

  1,

]
ll = x.0.y
mm = 1.5e3
nn = a.b["x"].c
oo = 1 - 1
pp = -(1)
ss = "x" == "y"
tt = ["a", "b"]
uu = ["a",
  "b",
"c"]
vv = f(1,
2)
